//! The linker of the build script. It turns many small sources into few files, so that the page
//! loads with few requests. It reads lines, not a grammar, and refuses forms that it does not know.

mod compact;
mod module;
mod script;
mod style;
mod tokens;

pub(crate) use self::compact::compact;
pub(crate) use self::script::{Entries, scripts};
pub(crate) use self::style::style_sheet;

/// Returns the text at a path relative to the source folder, or an error that names the path.
pub(crate) type ReadSource<'a> = &'a dyn Fn(&str) -> Result<String, String>;

/// Tells whether a file is at the top of the source folder, so that it is served under its name.
fn is_entry(path: &str) -> bool {
    !path.contains('/')
}

/// Resolves `target` relative to the file `from`. Returns `None` if it leaves the source folder.
fn resolve(from: &str, target: &str) -> Option<String> {
    let mut segments: Vec<&str> = from.split('/').collect();
    segments.pop();
    for segment in target.split('/') {
        match segment {
            "" => return None,
            "." => {}
            ".." => segments.truncate(segments.len().checked_sub(1)?),
            name => segments.push(name),
        }
    }
    Some(segments.join("/"))
}

#[cfg(test)]
mod tests;
