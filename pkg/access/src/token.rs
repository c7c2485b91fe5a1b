//! The text of a token: `twt_`, 8 characters of ID, 32 of secret, and 6 of checksum
//! (pkg/access/FORMAT.md).

use ring::rand::{SecureRandom as _, SystemRandom};
use tailwater_visibility::redact::{TOKEN_LENGTH, TOKEN_PREFIX};

use crate::Error;

/// The beginning of every token.
pub const PREFIX: &str = TOKEN_PREFIX;

/// The length of a token.
pub const LENGTH: usize = TOKEN_LENGTH;

/// The token of the documentation, which is never accepted.
pub const EXAMPLE: &str = "twt_4kQ9xT2bExampleExampleExampleExample00001Ns3no";

pub(crate) const ID_LENGTH: usize = 8;
const CHECKSUM_LENGTH: usize = 6;
const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

fn checksum(head: &[u8]) -> [u8; CHECKSUM_LENGTH] {
    let mut crc = flate2::Crc::new();
    crc.update(head);

    let mut rest = crc.sum() as usize;
    let mut digits = [0; CHECKSUM_LENGTH];
    for digit in digits.iter_mut().rev() {
        *digit = DIGITS[rest % DIGITS.len()];
        rest /= DIGITS.len();
    }
    digits
}

/// Returns the ID of a text that has the form and the checksum of a token.
#[must_use]
pub fn id_of(text: &str) -> Option<&str> {
    let rest = text.strip_prefix(PREFIX)?;
    if text.len() != LENGTH || !rest.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None;
    }

    let (head, sum) = text.as_bytes().split_at(LENGTH - CHECKSUM_LENGTH);
    (checksum(head) == sum).then(|| &rest[..ID_LENGTH])
}

/// Creates a token.
///
/// # Errors
/// The system provides no random numbers.
pub fn generate() -> Result<String, Error> {
    let mut token = PREFIX.to_owned();
    let mut random = [0; 64];
    while token.len() < LENGTH - CHECKSUM_LENGTH {
        SystemRandom::new().fill(&mut random).map_err(|_| Error::NoRandomness)?;
        // Values beyond the digits are dropped, so that all digits are equally likely.
        let digits = random.iter().filter_map(|byte| DIGITS.get(usize::from(byte & 63)));
        token.extend(digits.take(LENGTH - CHECKSUM_LENGTH - token.len()).copied().map(char::from));
    }

    token.extend(checksum(token.as_bytes()).map(char::from));
    Ok(token)
}

#[cfg(test)]
mod tests {
    use tailwater_model::Digest;

    use super::*;

    #[test]
    fn example_has_its_checksum_and_hash() {
        assert_eq!(id_of(EXAMPLE), Some("4kQ9xT2b"));
        let hash = "a84c1031e6822d53f832c2303701785dd3be2912422f8a37ba17411a86ecb268";
        assert_eq!(Some(Digest::of(EXAMPLE.as_bytes())), Digest::from_hex(hash));
        for wrong in [&EXAMPLE.replacen('x', "y", 1), &EXAMPLE[..49], &EXAMPLE.replacen("4k", "é", 1), ""] {
            assert_eq!(id_of(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn generated_tokens_are_valid_and_differ() {
        let first = generate().unwrap();
        let second = generate().unwrap();
        assert!(id_of(&first).is_some());
        assert_ne!(id_of(&first), id_of(&second));
    }
}
