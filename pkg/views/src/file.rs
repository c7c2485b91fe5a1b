//! Files of saved views in YAML (docs/formats/views.md).

use serde::{Deserialize, Serialize};
use tailwater_yaml::{Dialect, Yaml};

use crate::{Error, MAX_VIEW_BYTES, MAX_VIEWS, SavedView};

/// Largest file. It has room for the comments and the indentation of a full export.
pub const MAX_FILE_BYTES: usize = 4 * MAX_VIEWS * MAX_VIEW_BYTES;

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    version: u32,
    views: Vec<SavedView>,
}

/// Reads and checks the views of a file.
///
/// # Errors
/// [`Error::Invalid`] with the first mistake and its line.
pub fn parse(text: &str) -> Result<Vec<SavedView>, Error> {
    let root = tailwater_yaml::parse(text, Dialect::Checked)
        .map_err(|error| Error::Invalid(format!("{error}{}", tailwater_yaml::no_break_space_hint(text))))?;
    let version = root.value.get("version").and_then(Yaml::text).and_then(|text| text.parse::<u32>().ok());
    if let Some(version) = version.filter(|version| *version > VERSION) {
        return Err(Error::Invalid(format!("it has version {version}, so a newer release wrote it")));
    }
    // An empty file is what a failed export leaves, and must not delete all views.
    let Some(Yaml::List(nodes)) = root.value.get("views") else {
        return Err(Error::Invalid("it has no list `views`; a file without views has `views: []`".to_owned()));
    };

    let document: Document =
        serde_saphyr::from_str(text).map_err(|error| Error::Invalid(tailwater_yaml::explain(&error, text)))?;
    for (view, node) in document.views.iter().zip(nodes) {
        let line = node.position.line;
        view.check().map_err(|error| Error::Invalid(format!("line {line}: view {:?}: {error}", view.name)))?;
    }
    Ok(document.views)
}

/// Writes a file.
#[must_use]
pub fn write(views: Vec<SavedView>) -> String {
    to_yaml(&Document { version: VERSION, views })
}

/// Writes the content of one view, for a comparison line by line.
#[must_use]
pub fn write_content(view: &SavedView) -> String {
    to_yaml(&view.content())
}

fn to_yaml(value: &impl Serialize) -> String {
    // A folded regular expression is hard to edit.
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options).expect("plain data is always YAML")
}
