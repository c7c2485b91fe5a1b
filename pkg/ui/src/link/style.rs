//! Linking of style sheets. White space within a line stays, because it can be a value, as in
//! `--dark: ;`.

use super::{ReadSource, resolve};

const IMPORT_FORM: &str = "the only form of import is `@import \"path.css\";` in a style sheet at the top";

/// Inlines the imports of a style sheet, and removes comments, indentation and blank lines.
///
/// # Errors
/// The file and line of a missing file or an unsupported import.
pub(crate) fn style_sheet(entry: &str, read: ReadSource<'_>) -> Result<String, String> {
    inline(entry, &read(entry)?, Some(read))
}

/// `read` is `None` for imported files, which excludes cycles.
fn inline(path: &str, text: &str, read: Option<ReadSource<'_>>) -> Result<String, String> {
    let mut out = String::new();
    for (number, line) in (1..).zip(without_comments(text).lines().map(str::trim_ascii)) {
        let error = |why: &str| format!("{path}:{number}: {why}");
        if let Some(rest) = line.strip_prefix("@import") {
            let target = quoted_path(rest).and_then(|target| resolve(path, target));
            let (target, read) = target.zip(read).ok_or_else(|| error(IMPORT_FORM))?;

            let imported = read(&target).map_err(|why| error(&why))?;
            out += &inline(&target, &imported, None)?;
        } else if !line.is_empty() {
            out += line;
            out += "\n";
        }
    }
    Ok(out)
}

fn quoted_path(text: &str) -> Option<&str> {
    text.trim_start().strip_suffix(';')?.strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])
}

/// Keeps the line breaks of comments, so that errors have the line numbers of the source.
fn without_comments(text: &str) -> String {
    let mut out = String::new();
    let mut chars = text.chars();
    let mut quote = None;

    while let Some(c) = chars.next() {
        if quote.is_none()
            && c == '/'
            && let Some(rest) = chars.as_str().strip_prefix('*')
        {
            let (comment, after) = rest.split_once("*/").unwrap_or((rest, ""));
            out.extend(comment.matches('\n'));
            chars = after.chars();
            continue;
        }

        out.push(c);
        match c {
            '\\' => out.extend(chars.next()),
            '"' | '\'' if quote.is_none_or(|open| open == c) => quote = quote.xor(Some(c)),
            _ => {}
        }
    }
    out
}
