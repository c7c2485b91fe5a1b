//! Rows for reading: the message first, then the error, then the other fields.

use tailwater_terminal::row::RowText;

use super::lines::prefix;
use super::row::{DIM, PLAIN, Row};

/// Returns the first row of an entry, which ends at about `max_bytes`.
pub(super) fn laid_out(text: &RowText, max_bytes: usize) -> Row {
    let RowText { statement, fields, context, .. } = text;

    let shown = prefix(statement, max_bytes);
    let mut row = Row::of(shown, PLAIN);
    if shown.len() < statement.len() {
        return row.with(" …", DIM);
    }

    for (name, value) in fields {
        if row.width() > max_bytes {
            return row.with(" …", DIM);
        }

        let gap = if row.width() == 0 { "" } else { "  " };
        let shown = prefix(value, max_bytes);
        row = row.with(&format!("{gap}{name}="), DIM).with(shown, PLAIN);
        if shown.len() < value.len() {
            return row.with(" …", DIM);
        }
    }
    if context.is_empty() { row } else { row.with("  ", PLAIN).with(prefix(context, max_bytes), DIM) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::draw::Charset;

    fn shown(text: &str, metadata: &[(&str, &str)]) -> String {
        laid_out(&RowText::of(text, metadata), 1000).encode(1000, Charset::MONOCHROME)
    }

    #[test]
    fn rows_begin_with_message_and_error() {
        for (text, row) in [
            (
                r#"{"level":50,"time":1700000000000,"err":{"message":"db down","stack":"a\nb"},"pid":1,"msg":"failed"}"#,
                r"failed: db down  pid=1  err.stack=a\nb",
            ),
            (r#"{"@t":"2023-11-14T22:13:20Z","@mt":"order {Id} lost","@l":"Error","Id":7}"#, "order 7 lost  Id=7"),
            (r#"level=info msg="set port=80" port=80 time=12ms"#, "set port=80  port=80  time=12ms"),
            (r#"{"level":"info","a":{"b":1}}"#, "a.b=1"),
            (r#"{"t":{"$date":"2023-11-14T22:13:20Z"},"msg":"not saved: full","err":"full"}"#, "not saved: full"),
            ("level=info a=1 b=2", "a=1  b=2"),
        ] {
            assert_eq!(shown(text, &[]), row);
        }
    }

    #[test]
    fn text_gets_the_error_of_its_metadata() {
        assert_eq!(shown("mail failed", &[("exception_message", "SMTP 421")]), "mail failed: SMTP 421");
        assert_eq!(shown("mail failed", &[]), "mail failed");
    }
}
