//! Checks of the templates of an alerting rule. They read the words of its actions, because an
//! expansion would reach only some branches.

use super::{Check, Remark};

const COMPARISONS: [&str; 6] = ["eq", "ne", "lt", "le", "gt", "ge"];

/// The names in `$labels` that Loki does not have.
const OWN_LABELS: [&str; 3] = ["__line__", "__lines__", "__link__"];

pub(super) fn of_label(name: &str, template: &str) -> Vec<Remark> {
    let words = words(template);
    let mut remarks = of_any(&format!("label `{name}`"), &words);

    if words.iter().any(|word| is_value(word)) {
        let text = format!(
            "label `{name}` uses $value, so a change of the value ends the alert and starts another, for which \
             `for` begins again; write it in an annotation, or write one rule per threshold"
        );
        remarks.push(Remark::warning(Check::ValueInLabel, text));
    }
    if words.iter().any(|word| is_line(word)) {
        let text = format!("label `{name}` asks for lines, which only annotations get; write it in an annotation");
        remarks.push(Remark::warning(Check::LineInLabel, text));
    }
    remarks
}

pub(super) fn of_annotation(name: &str, template: &str) -> Vec<Remark> {
    let words = words(template);
    let mut remarks = of_any(&format!("annotation `{name}`"), &words);

    if let Some(special) = words.iter().map(|word| last_name(word)).find(|name| OWN_LABELS.contains(name)) {
        let text = format!(
            "Loki leaves `{special}` in annotation `{name}` empty; there, put the text around it into \
             `{{{{ with $labels.{special} }}}}…{{{{ end }}}}`"
        );
        remarks.push(Remark::warning(Check::Loki, text));
    }
    remarks
}

fn of_any(place: &str, words: &[&str]) -> Vec<Remark> {
    let mut remarks = Vec::new();

    for (index, function) in words.iter().enumerate().filter(|(_, word)| COMPARISONS.contains(word)) {
        let operands: Vec<_> = words[index + 1..].iter().take_while(|word| !is_punctuation(word)).collect();
        let is_piped = matches!(words[..index], [.., input, "|"] if is_value(input));
        let has_value = is_piped || operands.iter().any(|word| is_value(word));

        if has_value && let Some(number) = operands.iter().find(|word| word.parse::<i64>().is_ok()) {
            let text = format!(
                "{place} fails, because `{function}` cannot compare $value with the whole number {number}; write \
                 {number}.0"
            );
            remarks.push(Remark::warning(Check::WholeNumber, text));
        }
    }

    if words.contains(&"$externalURL") {
        let text = format!("Loki refuses the file because of $externalURL in {place}; write `externalURL`");
        remarks.push(Remark::warning(Check::Loki, text));
    }
    remarks
}

fn is_value(word: &str) -> bool {
    matches!(word, "$value" | "$.Value" | ".Value")
}

fn is_line(word: &str) -> bool {
    matches!(last_name(word), "__line__" | "__lines__")
}

/// Returns `b` for `$a.b` and for `"b"`.
fn last_name(word: &str) -> &str {
    word.trim_matches(['"', '`']).rsplit('.').next().unwrap_or_default()
}

fn is_punctuation(word: &str) -> bool {
    matches!(word, "(" | ")" | "|" | "}}")
}

/// Splits the actions of a template into operands and punctuation. Each action ends with `}}`.
fn words(template: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = template;

    while let Some((_, action)) = rest.split_once("{{") {
        rest = action.trim_start();
        while !rest.is_empty() {
            let (word, after) = rest.split_at(word_length(rest));
            words.push(word);
            rest = after.trim_start();
            if word == "}}" {
                break;
            }
        }
    }
    words
}

/// Returns the length of the first word of a text that is not empty. A comment is one word.
fn word_length(text: &str) -> usize {
    let up_to = |start: usize, end: &str| text[start..].find(end).map_or(text.len(), |at| start + at + end.len());

    match text.as_bytes() {
        [b'}', b'}', ..] => 2,
        [b'(' | b')' | b'|' | b'}', ..] => 1,
        [b'/', b'*', ..] => up_to(2, "*/"),
        [b'`', ..] => up_to(1, "`"),
        [b'"' | b'\'', ..] => quoted_length(text.as_bytes()),
        _ => text.find(|c: char| c.is_whitespace() || "()|}".contains(c)).unwrap_or(text.len()),
    }
}

fn quoted_length(text: &[u8]) -> usize {
    let mut is_escaped = false;
    for (index, byte) in text.iter().enumerate().skip(1) {
        if !is_escaped && *byte == text[0] {
            return index + 1;
        }
        is_escaped = !is_escaped && *byte == b'\\';
    }
    text.len()
}
