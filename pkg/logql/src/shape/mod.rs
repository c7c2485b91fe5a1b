//! Splitting of lines into a *shape* and *values*. The shape is the constant text between the
//! values; real logs have few shapes. Storage keeps the values in columns, and [`crate::columnar`]
//! runs queries on them.
//!
//! Invariants, on which stored blocks and [`crate::columnar`] rely:
//! * Slots are in the order of the line, with at least one byte between two of them.
//! * Every value has the properties that its [`Role`] states.
//! * Either all slots of a line have a JSON role or none has. In the first case the line is one
//!   well-formed object, and its keys and every `null` are in the shape.
//!
//! The choice of values is otherwise free to change. Splitting takes linear time.

mod byte_set;
mod json;
mod text;

pub use self::byte_set::ByteSet;

/// Maximum number of slots in a line.
pub const MAX_SLOTS: usize = 256;

/// Syntactic role of a value, which limits its bytes. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Any text, such as a whole line or a stack trace. It may be empty.
    Text = 0,
    /// Text that is not empty and has no byte up to and including the space.
    Word = 1,
    /// Text between two quotes. It is not empty, and ends at the first quote without an escape.
    Quoted = 2,
    /// A string of a JSON object, without its quotes. It may be empty.
    JsonString = 3,
    /// A number, `true` or `false` in a JSON object.
    JsonScalar = 4,
    /// An array of a JSON object, without its outer brackets. Its brackets and braces are balanced.
    JsonArray = 5,
}

impl Role {
    /// Returns the role with this number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        let all = [Self::Text, Self::Word, Self::Quoted, Self::JsonString, Self::JsonScalar, Self::JsonArray];
        all.get(usize::from(number)).copied()
    }

    /// Returns true for the values of a JSON object.
    #[must_use]
    pub fn is_json(self) -> bool {
        matches!(self, Self::JsonString | Self::JsonScalar | Self::JsonArray)
    }

    /// Returns true if values of this role can be empty.
    #[must_use]
    pub fn may_be_empty(self) -> bool {
        matches!(self, Self::Text | Self::JsonString | Self::JsonArray)
    }
}

/// Place of a value in a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    /// Offset of the first byte.
    pub start: usize,
    /// Offset after the last byte.
    pub end: usize,
    /// Syntactic role of the value.
    pub role: Role,
}

/// Replaces `slots` by those of a line. A line with more than [`MAX_SLOTS`] values is one slot of
/// [`Role::Text`].
pub fn split(line: &[u8], slots: &mut Vec<Slot>) {
    slots.clear();
    if json::split(line, slots).is_none() {
        slots.clear();
        text::split(line, slots);
    }

    if slots.len() > MAX_SLOTS {
        slots.clear();
        slots.push(Slot { start: 0, end: line.len(), role: Role::Text });
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the line with each value in angle quotes, after a letter for its role.
    fn marked(line: &str) -> String {
        let mut slots = Vec::new();
        split(line.as_bytes(), &mut slots);

        let mut out = String::new();
        let mut at = 0;
        for slot in slots {
            let role = ["t", "w", "q", "s", "n", "a"][slot.role as usize];
            out += &format!("{}«{role}:{}»", &line[at..slot.start], &line[slot.start..slot.end]);
            at = slot.end;
        }
        out + &line[at..]
    }

    #[test]
    fn json_keeps_keys_and_nulls_in_the_shape() {
        assert_eq!(
            marked(r#" {"a": "x\"y", "o":{"n":-1.5e3,"t":true,"z":null},"l":[1,{"b":"]"}],"e":""}"#),
            r#" {"a": "«s:x\"y»", "o":{"n":«n:-1.5e3»,"t":«n:true»,"z":null},"l":[«a:1,{"b":"]"}»],"e":"«s:»"}"#
        );
    }

    #[test]
    fn malformed_json_is_text() {
        for line in [r#"{"a":1"#, r#"{"a":1,}"#, r#"{"a":1} x"#, r#"{"a":[}]}"#, r#"{"a":x}"#, r#"{"a":1"b"}"#] {
            let mut slots = Vec::new();
            split(line.as_bytes(), &mut slots);
            assert!(slots.iter().all(|slot| !slot.role.is_json()), "{line}");
        }
    }

    #[test]
    fn text_has_values_after_keys_in_quotes_and_with_digits() {
        assert_eq!(
            marked(r#"p99=fast msg="two words" err="" took=1.5ms"#),
            r#"p99=«w:fast» msg="«q:two words»" err="" took=«w:1.5ms»"#
        );
        assert_eq!(
            marked(r#"10.0.0.1 - [1/May:10:00:01] "GET /a?b=c HTTP/1.1" 200 "one two three four""#),
            r#"«w:10.0.0.1» - [«w:1/May:10:00:01»] "«w:GET» «w:/a?b=c» «w:HTTP/1.1»" «w:200» "«q:one two three four»""#
        );
        assert_eq!(marked("failed 3 times\n\tat a.b(C:1)"), "failed «w:3» times\n«t:\tat a.b(C:1)»");
    }

    #[test]
    fn lines_with_too_many_values_are_one_value() {
        let line = "1 ".repeat(MAX_SLOTS + 1);
        assert_eq!(marked(&line), format!("«t:{line}»"));
    }

    proptest! {
        #[test]
        fn slots_are_apart_and_keep_their_roles(line in r#"[{}\[\]":, =\\/a1\n]{0,40}"#) {
            let mut slots = Vec::new();
            split(line.as_bytes(), &mut slots);

            prop_assert!(slots.is_sorted_by(|a, b| a.end < b.start));
            for slot in slots {
                let value = &line[slot.start..slot.end];
                prop_assert!(slot.role.may_be_empty() || !value.is_empty());
                prop_assert!(slot.role != Role::Word || value.bytes().all(|b| b > b' '));
            }
        }
    }
}
