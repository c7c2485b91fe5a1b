//! Links and compresses the files of `web/`, and writes the table that `src/lib.rs` includes.

#[path = "src/link/mod.rs"]
mod link;

use std::error::Error;
use std::io::Write as _;
use std::path::PathBuf;
use std::{env, fs};

use flate2::Compression;
use flate2::write::GzEncoder;
use xxhash_rust::xxh3::Xxh3;

fn main() {
    if let Err(error) = build() {
        println!("cargo::error=the web page: {error}");
    }
}

fn build() -> Result<(), Box<dyn Error>> {
    let folder = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("web");
    println!("cargo::rerun-if-changed=web");

    let read = |path: &str| fs::read_to_string(folder.join(path)).map_err(|why| format!("cannot read {path}: {why}"));
    let mut files = vec![("page.css", link::style_sheet("page.css", &read)?)];
    for name in ["index.html", "start.js", "icon.svg"] {
        files.push((name, read(name)?));
    }
    for name in ["main.js", "access.js", "sessions.js", "worker.js", "matcher.js"] {
        files.push((name, link::without_blanks(&link::script(name, &read)?)));
    }

    let mut hasher = Xxh3::new();
    for (_, text) in &files {
        hasher.update(text.as_bytes());
        hasher.update(&[0]);
    }
    let hash = format!("{:016x}", hasher.digest());

    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut table = String::new();
    for (name, text) in files {
        let text = if name == "index.html" { text.replace("a/HASH/", &format!("a/{hash}/")) } else { text };
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(text.as_bytes())?;
        fs::write(out.join(format!("{name}.gz")), encoder.finish()?)?;
        table += &format!("({name:?}, include_bytes!(\"{name}.gz\")),\n");
    }
    fs::write(out.join("files.rs"), format!("&[\n{table}]\n"))?;

    println!("cargo::rustc-env=UI_HASH={hash}");
    println!("cargo::rustc-env=UI_SOURCE_FOLDER={}", folder.display());
    Ok(())
}
