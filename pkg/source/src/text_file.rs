//! Small files that people edit, in the encodings in which editors save them.

use std::io::Read as _;
use std::path::Path;

use encoding_rs::{UTF_8, WINDOWS_1252};
use serde::de::DeserializeOwned;

use crate::Error;
use crate::lines::{EncodingChoice, encoding};

const MAX_BYTES: u64 = 4 << 20;

/// Reads a file in UTF-8, UTF-16 or Windows-1252. All line endings become `\n`.
pub fn read_text(path: &Path) -> Result<String, Error> {
    let invalid = |what: &dyn std::fmt::Display| Error::Usage(format!("{}: {what}", path.display()));
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
    let length = read.map_err(|error| invalid(&error))?;
    if length as u64 > MAX_BYTES {
        return Err(invalid(&format!("the file is larger than {} MiB", MAX_BYTES >> 20)));
    }

    decode(&bytes).map_err(|error| invalid(&error))
}

/// Like [`read_text`], for the content of a file.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let (detected, mark) = encoding::of_start(bytes, EncodingChoice::Auto).map_err(|error| error.to_string())?;
    let encoding = if detected == UTF_8 && str::from_utf8(bytes).is_err() { WINDOWS_1252 } else { detected };
    let (text, _) = encoding.decode_without_bom_handling(&bytes[mark..]);
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Reads a YAML file. An empty one gives the default.
pub fn read_yaml<T: DeserializeOwned + Default>(path: &Path) -> Result<T, Error> {
    let text = read_text(path)?;
    tailwater_yaml::check_aliases(&text)
        .map_err(|error| Error::Usage(format!("{}:{}: {error}", path.display(), error.position)))?;

    // Compose files use a few anchors many times, and their expanded size has been checked.
    let budget = serde_saphyr::budget! { enforce_alias_anchor_ratio: false };
    // Otherwise the label value `no` would become `false`.
    let options = serde_saphyr::options! { strict_booleans: true, budget: budget };
    serde_saphyr::from_str_with_options::<Option<T>>(&text, options)
        .map(Option::unwrap_or_default)
        .map_err(|error| Error::Usage(format!("{}: {}", path.display(), tailwater_yaml::explain(&error, &text))))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    type Services = BTreeMap<String, BTreeMap<String, String>>;

    /// Released versions accept these spellings, so an update of the parser must keep them.
    #[test]
    fn null_is_an_empty_list_and_numbers_may_be_quoted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ports.yaml");
        std::fs::write(&path, "blank:\nnull_sign: ~\nquoted: ['514']\n").unwrap();

        let ports = read_yaml::<BTreeMap<String, Vec<u16>>>(&path).unwrap();
        assert_eq!(ports.into_values().collect::<Vec<_>>(), [vec![], vec![], vec![514]]);
    }

    #[test]
    fn aliases_are_bounded_by_size_not_number() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("compose.yaml");
        let services: String = (0..500).map(|number| format!("s{number}: {{<<: *base}}\n")).collect();

        std::fs::write(&path, format!("base: &base {{image: shop}}\n{services}")).unwrap();
        assert_eq!(read_yaml::<Services>(&path).unwrap()["s499"]["image"], "shop");

        std::fs::write(&path, format!("base: &base {{image: {}}}\n{services}", "x".repeat(100_000))).unwrap();
        let error = read_yaml::<Services>(&path).unwrap_err().to_string();
        assert!(error.contains("aliases repeat more than 16 MiB"), "{error}");
    }
}
