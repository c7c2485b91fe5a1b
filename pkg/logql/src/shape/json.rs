//! Values of a line that is one well-formed JSON object.
//!
//! This is stricter than the parsers, which accept much that is malformed. For the lines accepted
//! here, all parsers find the same structure whatever the values are.

use tailwater_text::json_scan::string_end;

use super::{MAX_SLOTS, Role, Slot};

/// Maximum nesting of objects and maximum length of a key in bytes. With them no line reaches the
/// limits that `| json` has for names.
const MAX_DEPTH: usize = 12;
const MAX_KEY_BYTES: usize = 128;

/// Appends the slots of a line. Returns `None` if it is no such object.
pub(super) fn split(line: &[u8], slots: &mut Vec<Slot>) -> Option<()> {
    let mut scanner = Scanner { line, at: 0, slots };
    scanner.skip_space();
    scanner.object(1)?;
    scanner.skip_space();
    (scanner.at == line.len()).then_some(())
}

struct Scanner<'a> {
    line: &'a [u8],
    at: usize,
    slots: &'a mut Vec<Slot>,
}

impl Scanner<'_> {
    #[inline]
    fn skip_space(&mut self) {
        while matches!(self.line.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    /// Skips a byte if it is the next one.
    #[inline]
    fn eat(&mut self, byte: u8) -> bool {
        let is_next = self.line.get(self.at) == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    #[inline]
    fn expect(&mut self, byte: u8) -> Option<()> {
        self.eat(byte).then_some(())
    }

    fn object(&mut self, depth: usize) -> Option<()> {
        self.expect(b'{')?;
        self.skip_space();
        if self.eat(b'}') {
            return Some(());
        }

        while depth <= MAX_DEPTH && self.slots.len() <= MAX_SLOTS {
            self.key()?;
            self.value(depth)?;
            self.skip_space();
            if !self.eat(b',') {
                return self.expect(b'}');
            }
            self.skip_space();
        }
        None
    }

    /// Skips a key and its colon.
    #[inline]
    fn key(&mut self) -> Option<()> {
        self.expect(b'"')?;
        let end = string_end(self.line, self.at)?;
        if end - self.at > MAX_KEY_BYTES {
            return None;
        }

        self.at = end + 1;
        self.skip_space();
        self.expect(b':')?;
        self.skip_space();
        Some(())
    }

    #[inline]
    fn value(&mut self, depth: usize) -> Option<()> {
        let start = self.at;
        let slot = match self.line.get(start)? {
            b'{' => return self.object(depth + 1),
            b'"' => Slot { start: start + 1, end: string_end(self.line, start + 1)?, role: Role::JsonString },
            b'[' => Slot { start: start + 1, end: array_end(self.line, start)?, role: Role::JsonArray },
            _ => return self.scalar(),
        };

        self.at = slot.end + 1;
        self.slots.push(slot);
        Some(())
    }

    fn scalar(&mut self) -> Option<()> {
        let start = self.at;
        let rest = &self.line[start..];
        let len = rest.iter().position(|b| !b.is_ascii_alphanumeric() && !matches!(b, b'.' | b'+' | b'-'))?;
        self.at += len;

        match &rest[..len] {
            b"null" => {}
            b"true" | b"false" | [b'0'..=b'9' | b'-', ..] => {
                self.slots.push(Slot { start, end: self.at, role: Role::JsonScalar });
            }
            _ => return None,
        }
        Some(())
    }
}

/// Returns the position of the bracket that closes the one at `start`, if all brackets and braces
/// between them are balanced.
fn array_end(line: &[u8], start: usize) -> Option<usize> {
    // One bit per open bracket (1) or brace (0), below a leading 1.
    let mut open = 1_u64;
    let mut at = start;
    loop {
        match *line.get(at)? {
            b'"' => at = string_end(line, at + 1)?,
            byte @ (b'[' | b'{') => open = open.checked_mul(2)? | u64::from(byte == b'['),
            byte @ (b']' | b'}') => {
                if open & 1 != u64::from(byte == b']') {
                    return None;
                }
                open >>= 1;
                if open == 1 {
                    return Some(at);
                }
            }
            _ => {}
        }
        at += 1;
    }
}
