//! Turns an input that is a JSON array of records into the lines of those records.
//!
//! Invariant: only the brackets, the commas and the blanks between records are left out.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The input has had nothing but whole arrays.
    #[default]
    Start,
    /// After a line with only `[`, which may also begin a list of other values.
    Bracket,
    Array,
    /// The input is an ordinary log.
    Text,
}

/// The parts of one line of an array.
#[derive(Default)]
pub(crate) struct Split<'a> {
    pub(crate) lines: Vec<&'a [u8]>,
    /// The lines that earlier splits have added to the input.
    pub(crate) added_before: usize,
    /// True if the line before was the array's `[`, which is no entry after all.
    pub(crate) follows_bracket: bool,
}

/// The state of one input.
#[derive(Clone, Debug, Default)]
pub(crate) struct JsonArray {
    state: State,
    /// Open brackets of the present record.
    depth: usize,
    /// The margin of that record.
    indent: usize,
    added_lines: usize,
}

impl JsonArray {
    /// Returns `None` if the line is not in such an array.
    #[inline]
    pub(crate) fn split<'a>(&mut self, line: &'a [u8]) -> Option<Split<'a>> {
        if self.state == State::Text {
            return None;
        }

        let follows_bracket = self.state == State::Bracket;
        let content = match (self.state, line.trim_ascii()) {
            (State::Array, _) | (State::Bracket, [b'{', ..]) => line,
            (State::Start, []) => return None,
            (State::Bracket, []) => return Some(Split::default()),
            (State::Start, b"[") => {
                self.state = State::Bracket;
                return None;
            }
            (State::Start, [b'[', rest @ ..]) if begins_records(rest.trim_ascii_start()) => rest.trim_ascii_start(),
            // Reading has resumed within an array.
            (State::Start, b"{") if line[0] != b'{' => line,
            _ => {
                self.state = State::Text;
                return None;
            }
        };

        let is_first = std::mem::replace(&mut self.state, State::Array) != State::Array;
        let lines = self.split_content(content);
        if is_first && self.state == State::Text {
            return None;
        }

        let added_before = self.added_lines;
        self.added_lines += lines.len().saturating_sub(1);
        Some(Split { lines, added_before, follows_bracket })
    }

    fn split_content<'a>(&mut self, line: &'a [u8]) -> Vec<&'a [u8]> {
        let margin = line.len() - line.trim_ascii_start().len();
        let mut rest = &line[margin.min(self.indent)..];
        let mut lines = Vec::new();
        while let [first, after @ ..] = rest {
            let len = match first {
                _ if self.depth > 0 => self.scan_record(rest),
                b'{' => {
                    self.indent = margin;
                    self.scan_record(rest)
                }
                b']' if after.trim_ascii().is_empty() => {
                    self.state = State::Start;
                    break;
                }
                b',' | b' ' | b'\t' | b'\r' => {
                    rest = after;
                    continue;
                }
                _ => {
                    self.state = State::Text;
                    rest.len()
                }
            };
            lines.push(&rest[..len]);
            rest = &rest[len..];
        }
        lines
    }

    /// Returns the length of the present record within the text.
    fn scan_record(&mut self, text: &[u8]) -> usize {
        let mut at = 0;
        while let Some(byte) = text.get(at) {
            match byte {
                b'"' => at = tailwater_text::json_scan::string_end(text, at + 1).unwrap_or(text.len()),
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
            at += 1;
            if self.depth == 0 {
                break;
            }
        }
        at.min(text.len())
    }
}

fn begins_records(text: &[u8]) -> bool {
    text.strip_prefix(b"{")
        .is_some_and(|members| matches!(members.trim_ascii_start(), [] | [b'"', .., b']' | b'}' | b',']))
}

#[cfg(test)]
mod tests {
    use tailwater_model::Timestamp;

    use crate::{Joiner, Multiline};

    fn entries(text: &'static str) -> Vec<String> {
        let mut joiner = Joiner::new(Multiline::StackTraces, 1000);
        let mut entries = Vec::new();
        for line in text.lines() {
            joiner.push(Timestamp(0), line.into(), &mut entries);
        }
        entries.extend(joiner.take());
        entries.iter().map(|entry| String::from_utf8(entry.text.to_vec()).unwrap()).collect()
    }

    #[test]
    fn each_record_is_an_entry() {
        for text in ["[{\"a\":\"},\"},{\"b\":[{}]}]", "[\n \n  {\"a\":\"},\"},\n  {\"b\":[{}]}\n]"] {
            assert_eq!(entries(text), [r#"{"a":"},"}"#, r#"{"b":[{}]}"#]);
        }
        for text in ["[\n  {\n    \"a\": 1\n  },\n  {\n    \"a\": 1\n  }\n]", "[ {\n  \"a\": 1\n}, {\n  \"a\": 1\n} ]"]
        {
            assert_eq!(entries(text), ["{\n  \"a\": 1\n}"; 2]);
        }
    }

    #[test]
    fn other_text_stays() {
        for text in
            ["[\n  1,\n  2\n]", "[{\"a\":1}] was sent", "[{main}] started", "[{\"a\":1}] login [ok]", "[{\"a\":1},7]"]
        {
            assert_eq!(entries(text), [text]);
        }
        assert_eq!(entries("a\n[{\"a\":1},{}]"), ["a", "[{\"a\":1},{}]"]);
    }

    #[test]
    fn records_of_adjacent_lines_have_distinct_times() {
        let mut joiner = Joiner::new(Multiline::StackTraces, 1000);
        let mut entries = Vec::new();
        for time in 0..2 {
            joiner.push(Timestamp(time), r#"[{"a":1},{"a":1}]"#.into(), &mut entries);
        }
        entries.extend(joiner.take());
        assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.time.0)), [0, 1, 2, 3]);
    }
}
