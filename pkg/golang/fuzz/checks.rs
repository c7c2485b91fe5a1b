//! Properties that hold for every input. The fuzz targets run these checks; the tests replay the
//! corpus through them.

use tailwater_golang::regex as go_regex;
use tailwater_golang::template::{LabelLookup, Template, TemplateData};

/// Checks a pattern, a zero byte and a text. A valid pattern translates, and the translation
/// compiles unless it is too large. All ways to match agree with it where it is defined: on texts
/// that are UTF-8.
pub(crate) fn regex(data: &[u8]) {
    let (pattern, text) = data.split_at(data.iter().position(|b| *b == 0).unwrap_or(data.len()));
    let text = text.get(1..).unwrap_or_default();
    let translated = match (go_regex::validate(pattern), go_regex::translate(pattern)) {
        (Ok(()), Ok(translated)) => translated,
        (Err(a), Err(b)) => {
            assert_eq!(a, b);
            assert!(a.starts_with("error parsing regexp: "), "{a}");
            return;
        }
        (valid, translated) => panic!("{valid:?} but {translated:?}"),
    };
    let plain = match regex::RegexBuilder::new(&translated).nest_limit(10_000).build() {
        Ok(plain) => plain,
        Err(regex::Error::CompiledTooBig(_)) => return,
        Err(e) => panic!("{translated}: {e}"),
    };
    let (Ok(matcher), Ok(captures)) = (go_regex::compile_unanchored(pattern), go_regex::compile_captures(pattern))
    else {
        return;
    };
    let found = matcher.is_match(text);
    let mut groups = captures.groups();
    assert_eq!(captures.find(text, &mut groups), found, "{translated}");
    if found {
        let whole = groups.get(0).expect("a match has bounds");
        assert!(whole.start <= whole.end && whole.end <= text.len());
        // U+FFFD in a pattern matches any byte that is not UTF-8, so the text need not contain it.
        if let Some(literal) = matcher.longest_literal() {
            assert!(text.windows(literal.len()).any(|w| w == literal), "{translated} needs {literal:?}");
        }
    }
    if let Ok(text) = std::str::from_utf8(text) {
        // The library's `is_match` misses `\B|é` in `aéa`, and `find` does not.
        assert_eq!(found, plain.find(text).is_some(), "{translated} in {text:?}");
        // Unterminated quoting would swallow the closing parenthesis.
        let whole = format!("^(?:{})$", String::from_utf8_lossy(pattern));
        if let (false, Ok(anchored), Ok(whole)) =
            (whole.contains("\\Q"), go_regex::compile_anchored(pattern, false), go_regex::compile_unanchored(&whole))
        {
            assert_eq!(anchored.is_match(text.as_bytes()), whole.is_match(text.as_bytes()), "{translated} is {text:?}");
        }
    }
}

struct Fields<'a>(&'a [u8]);

impl LabelLookup for Fields<'_> {
    fn get(&self, name: &str) -> Option<&[u8]> {
        (name == "a").then_some(self.0)
    }
    fn each(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        visit(b"a", self.0);
    }
}

/// Checks a template, a zero byte, and the value of the line and of a label. The template is
/// refused, fails or prints. An error prints nothing, and executions do not affect each other.
pub(crate) fn template(data: &[u8]) {
    let (text, line) = data.split_at(data.iter().position(|b| *b == 0).unwrap_or(data.len()));
    let line = line.get(1..).unwrap_or_default();
    let template = match Template::parse("line", text) {
        Ok(template) => template,
        Err(e) => return assert!(e.starts_with("template: line:"), "{e}"),
    };
    let fields = Fields(line);
    let data = TemplateData { labels: &fields, line, timestamp: 1, now: 2 };
    let mut out = Vec::new();
    let result = template.execute(&data, &mut out);
    if let Err(e) = &result {
        assert!(e.starts_with("template: line:") && out.is_empty(), "{e}");
    }
    if let Some(name) = template.single_field() {
        assert!(template.inputs().fields.iter().any(|field| field == name));
    }
    let mut again = Vec::new();
    assert_eq!((template.execute(&data, &mut again), again), (result, out));
}
