//! The content of the tokens file (pkg/access/FORMAT.md), and the verification of tokens.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_saphyr::Spanned;
use tailwater_model::format::format_time;
use tailwater_model::{Digest, Timestamp};
use tailwater_visibility::redact::Redactor;

use crate::identity::is_name;
use crate::{Cause, CredentialError, Error, Identity, Method, Roles, Tenants, token};

/// Largest tokens file.
pub const MAX_TOKENS_FILE_BYTES: u64 = 32 << 20;

const MAX_TOKENS: usize = 100_000;
const MAX_NAME_CHARS: usize = 100;
const VERSION: u32 = 1;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    version: u32,
    /// Required, so that a file which is being written does not revoke all tokens.
    #[serde(deserialize_with = "Option::deserialize")]
    tokens: Option<Vec<Spanned<Fields>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    id: String,
    name: String,
    hash: String,
    role: String,
    tenants: Vec<String>,
    created: Option<String>,
    expires: Option<String>,
    revoked: Option<String>,
    agent: Option<String>,
}

/// A token as the file describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenEntry {
    /// The public part of the token.
    pub id: String,
    /// The name of its holder.
    pub name: String,
    /// The name of its role.
    pub role: String,
    /// Its tenants.
    pub tenants: Tenants,
    /// The time of its creation, if the file has it.
    pub created: Option<Timestamp>,
    /// The first time at which it is invalid.
    pub expires: Option<Timestamp>,
    /// The time of its revocation. Any time revokes it at once.
    pub revoked: Option<Timestamp>,
    /// The only agent ID that it may use, and may take over.
    pub agent: Option<String>,
    hash: Digest,
    /// The line of the entry in its file.
    line: u64,
}

/// The state of a token at some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenState {
    /// It is accepted.
    Active,
    /// It expired at this time.
    Expired(Timestamp),
    /// It is revoked.
    Revoked,
}

impl TokenEntry {
    /// The state at a time.
    #[must_use]
    pub fn state(&self, now: Timestamp) -> TokenState {
        match (self.revoked, self.expires) {
            (Some(_), _) => TokenState::Revoked,
            (None, Some(expires)) if expires <= now => TokenState::Expired(expires),
            (None, _) => TokenState::Active,
        }
    }

    fn parse(fields: Fields, line: u64) -> Result<Self, Error> {
        let Fields { id, name, hash, role, tenants, created, expires, revoked, agent } = fields;
        if id.len() != token::ID_LENGTH || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(invalid("id: it must be the 8 characters after twt_"));
        }
        check_name(&name).map_err(|error| error.at("name"))?;

        let hash = hash.strip_prefix("sha256:").and_then(Digest::from_hex);
        let time =
            |key: &str, text: Option<String>| text.map(|text| parse_time(&text).map_err(|e| e.at(key))).transpose();
        Ok(Self {
            hash: hash.ok_or_else(|| invalid("hash: it must be sha256: and 64 hexadecimal digits"))?,
            tenants: Tenants::parse(&tenants).map_err(|error| error.at("tenants"))?,
            created: time("created", created)?,
            expires: time("expires", expires.filter(|text| text != "never"))?,
            revoked: time("revoked", revoked)?,
            id,
            name,
            role,
            agent,
            line,
        })
    }
}

fn invalid(reason: impl Into<String>) -> Error {
    Error::InvalidTokenList(reason.into())
}

fn check_name(name: &str) -> Result<(), Error> {
    if !is_name(name, MAX_NAME_CHARS) {
        return Err(invalid(format!("a name has 1 to {MAX_NAME_CHARS} characters, and no control characters")));
    }
    Ok(())
}

/// Parses a time or date of ISO 8601. Without an offset it is in UTC.
fn parse_time(text: &str) -> Result<Timestamp, Error> {
    let in_utc = |_| text.parse::<DateTime>().and_then(|time| TimeZone::UTC.to_timestamp(time));
    let time = text.parse::<jiff::Timestamp>().or_else(in_utc);
    let time =
        time.map_err(|_| invalid(format!("{text:?} is not a time; write 2027-12-18 or 2027-12-18T09:00:00Z")))?;
    Ok(Timestamp(time.as_nanosecond().clamp(i64::MIN.into(), i64::MAX.into()) as i64))
}

/// The entries of a tokens file, in its order.
#[derive(Clone, Debug, Default)]
pub struct TokenList(Vec<TokenEntry>);

impl TokenList {
    /// Parses a tokens file.
    ///
    /// # Errors
    /// The text is invalid. The error names the line.
    pub fn parse(text: &str) -> Result<Self, Error> {
        // Somebody may have put a token where it does not belong.
        Self::parse_text(text).map_err(|error| invalid(Redactor::only_tokens().redact_str(&error.to_string())))
    }

    fn parse_text(text: &str) -> Result<Self, Error> {
        tailwater_yaml::check_aliases(text)
            .map_err(|error| invalid(format!("line {}: {error}", error.position.line)))?;

        let max_nodes = MAX_TOKENS_FILE_BYTES as usize / 4;
        let budget = serde_saphyr::budget! { max_events: max_nodes, max_nodes: max_nodes };
        let options = serde_saphyr::options! { budget: budget, with_snippet: false };
        let document: Document = serde_saphyr::from_str_with_options(text, options).map_err(|error| {
            let hint =
                if text.trim().is_empty() { "; a file without tokens has `version: 1` and `tokens: []`" } else { "" };
            invalid(format!("{}{hint}", tailwater_yaml::explain(&error, text)))
        })?;

        if document.version != VERSION {
            return Err(invalid(format!("it has version {}, and this release reads {VERSION}", document.version)));
        }
        let fields = document.tokens.unwrap_or_default();
        if fields.len() > MAX_TOKENS {
            return Err(invalid(format!("it has {} tokens; allowed: {MAX_TOKENS}", fields.len())));
        }

        let mut entries = Vec::with_capacity(fields.len());
        let mut ids = HashSet::new();
        for Spanned { value, referenced, .. } in fields {
            let at_line = |error: Error| error.at(format_args!("line {}", referenced.line()));
            let entry = TokenEntry::parse(value, referenced.line()).map_err(at_line)?;
            if !ids.insert(entry.id.clone()) {
                return Err(at_line(invalid(format!("an earlier token has the id {} too", entry.id))));
            }
            entries.push(entry);
        }
        Ok(Self(entries))
    }

    /// The text of the file.
    #[must_use]
    pub fn to_yaml(&self) -> String {
        let mut text = format!("version: {VERSION}\ntokens:{}\n", if self.0.is_empty() { " []" } else { "" });
        let mut write = |indent: &str, key: &str, value: &str| text.push_str(&format!("{indent}{key}: {value}\n"));

        for entry in &self.0 {
            let tenants: Vec<_> = entry.tenants.names().into_iter().map(yaml_text).collect();
            write("  - ", "id", &yaml_text(&entry.id));
            write("    ", "name", &yaml_text(&entry.name));
            write("    ", "hash", &format!("sha256:{}", entry.hash.hex()));
            write("    ", "role", &yaml_text(&entry.role));
            write("    ", "tenants", &format!("[{}]", tenants.join(", ")));

            if let Some(agent) = &entry.agent {
                write("    ", "agent", &yaml_text(agent));
            }
            for (key, time) in [("created", entry.created), ("expires", entry.expires), ("revoked", entry.revoked)] {
                if let Some(time) = time {
                    write("    ", key, &format_time(time));
                }
            }
        }
        text
    }

    /// The entries.
    #[must_use]
    pub fn entries(&self) -> &[TokenEntry] {
        &self.0
    }

    /// Adds a new token. Returns its text and its entry.
    ///
    /// # Errors
    /// The name is invalid, or the list is full.
    pub fn create(
        &mut self,
        name: &str,
        role: &str,
        tenants: Tenants,
        now: Timestamp,
        expires: Option<Timestamp>,
    ) -> Result<(String, &mut TokenEntry), Error> {
        check_name(name)?;
        if self.0.len() >= MAX_TOKENS {
            return Err(invalid(format!("the file has {MAX_TOKENS} tokens; remove revoked and expired entries")));
        }

        let (text, id) = loop {
            let text = token::generate()?;
            if let Some(id) = token::id_of(&text).filter(|id| self.0.iter().all(|entry| entry.id != *id)) {
                break (text.clone(), id.to_owned());
            }
        };

        let entry = TokenEntry {
            id,
            name: name.to_owned(),
            role: role.to_owned(),
            tenants,
            created: Some(now),
            expires,
            revoked: None,
            agent: None,
            hash: Digest::of(text.as_bytes()),
            line: 0,
        };
        Ok((text, self.0.push_mut(entry)))
    }

    /// Revokes a token by its ID, by its text, or by a name that only one unrevoked token has.
    ///
    /// # Errors
    /// No token or several are meant.
    pub fn revoke(&mut self, wanted: &str, now: Timestamp) -> Result<&TokenEntry, Error> {
        let wanted = token::id_of(wanted).unwrap_or(wanted);
        let mut found = self.indexes_of(|entry| entry.id == wanted);
        if found.is_empty() {
            found = self.indexes_of(|entry| entry.name == wanted && entry.revoked.is_none());
        }
        if found.is_empty() {
            found = self.indexes_of(|entry| entry.name == wanted);
        }

        match found[..] {
            [] => Err(Error::UnknownToken(wanted.to_owned())),
            [index] => {
                self.0[index].revoked.get_or_insert(now);
                Ok(&self.0[index])
            }
            _ => {
                let ids = found.iter().map(|index| self.0[*index].id.clone()).collect();
                Err(Error::AmbiguousToken { name: wanted.to_owned(), ids })
            }
        }
    }

    fn indexes_of(&self, is_meant: impl Fn(&TokenEntry) -> bool) -> Vec<usize> {
        (0..self.0.len()).filter(|index| is_meant(&self.0[*index])).collect()
    }
}

/// A YAML scalar, in quotes unless every parser reads it as this text.
fn yaml_text(text: &str) -> String {
    let is_keyword = ["null", "true", "false", "yes", "no", "on", "off", "y", "n", "nan", "inf", "infinity"]
        .iter()
        .any(|keyword| keyword.eq_ignore_ascii_case(text));
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
    if is_plain && !is_keyword { text.to_owned() } else { format!("'{}'", text.replace('\'', "''")) }
}

/// The tokens that a server accepts.
#[derive(Debug, Default)]
pub struct Tokens(HashMap<String, KnownToken>);

#[derive(Debug)]
struct KnownToken {
    identity: Arc<Identity>,
    is_revoked: bool,
}

impl Tokens {
    /// Gives each token its role. The role of a revoked token may have been removed.
    ///
    /// # Errors
    /// A role is unknown. The error names the line.
    pub fn new(list: TokenList, roles: &Roles) -> Result<Self, Error> {
        let mut tokens = HashMap::with_capacity(list.0.len());
        for entry in list.0 {
            let TokenEntry { id, name, role, tenants, expires, revoked, agent, hash, line, .. } = entry;
            let role = match roles.get(&role) {
                Err(_) if revoked.is_some() => roles.get("push"),
                found => found,
            };
            let role = Arc::clone(role.map_err(|error| error.at(format_args!("line {line}: role")))?);

            let identity = Identity {
                name,
                issuer: None,
                method: Method::Token,
                credential: id.clone(),
                anchor: hash,
                role,
                tenants,
                expires,
                agent,
            };
            tokens.insert(id, KnownToken { identity: Arc::new(identity), is_revoked: revoked.is_some() });
        }
        Ok(Self(tokens))
    }

    /// The number of tokens, valid or not.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Verifies a token. `hash` is that of its text.
    ///
    /// # Errors
    /// The token is not accepted.
    pub fn verify(&self, text: &str, hash: &Digest, now: Timestamp) -> Result<&Arc<Identity>, CredentialError> {
        match token::id_of(text) {
            Some(id) if text != token::EXAMPLE => self.check(id, hash, now),
            Some(_) => Err(CredentialError::invalid(Cause::UnknownToken, "it is the example of the documentation")),
            None => Err(CredentialError::invalid(Cause::Malformed, "its length or its checksum is wrong")),
        }
    }

    /// The current identity of the token with this ID and hash.
    ///
    /// # Errors
    /// The token is not accepted.
    pub fn check(&self, id: &str, hash: &Digest, now: Timestamp) -> Result<&Arc<Identity>, CredentialError> {
        let known = self.0.get(id);
        // An unknown ID is compared too, so that it takes as long.
        let is_same = known.map_or(Digest::default(), |known| known.identity.anchor) == *hash;
        let KnownToken { identity, is_revoked } = match known {
            Some(known) if is_same => known,
            Some(_) => return Err(CredentialError::invalid(Cause::WrongSecret, "auth.tokens_file has another hash")),
            None => return Err(CredentialError::invalid(Cause::UnknownToken, "auth.tokens_file lacks its id")),
        };

        if *is_revoked {
            return Err(CredentialError::Revoked);
        }
        match identity.expires {
            Some(expires) if expires <= now => Err(CredentialError::Expired(expires)),
            _ => Ok(identity),
        }
    }

    /// The hash of the token with this ID.
    #[must_use]
    pub fn hash_of(&self, id: &str) -> Option<Digest> {
        self.0.get(id).map(|known| known.identity.anchor)
    }

    /// Returns the name of a listed token, even if it is no longer valid.
    #[must_use]
    pub fn name_of(&self, id: &str) -> Option<&str> {
        self.0.get(id).map(|known| known.identity.name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "version: 1\ntokens:\n  - id: 4kQ9xT2b\n    name: grafana\n    \
        hash: sha256:a84c1031e6822d53f832c2303701785dd3be2912422f8a37ba17411a86ecb268\n    role: read\n    \
        tenants: [shop]\n    expires: 2027-12-18\n";

    fn load(text: &str) -> Result<Tokens, Error> {
        Tokens::new(TokenList::parse(text)?, &Roles::default())
    }

    #[test]
    fn empty_value_and_no_break_space_are_named() {
        let error = |from, to| TokenList::parse(&FILE.replace(from, to)).unwrap_err().to_string();
        assert!(
            error("name: grafana", "name:").ends_with("line 4: `name` has no value"),
            "{}",
            error("name: grafana", "name:")
        );
        assert!(error("    role", "\u{a0}   role").ends_with("line 6 has a no-break space"));
    }

    #[test]
    fn tokens_survive_their_file_until_they_end() {
        let mut list = TokenList::parse(FILE).unwrap();
        let now = Timestamp(0);
        let end = Timestamp(1_000_000_000);
        let mut create = |name| list.create(name, "push", Tenants::All, now, Some(end)).unwrap().0;
        let first = create("it's: #1");
        let second = create("null");
        list.revoke("null", now).unwrap();

        let tokens = load(&list.to_yaml()).unwrap();
        let verify =
            |text: &str, now| tokens.verify(text, &Digest::of(text.as_bytes()), now).map(|who| who.name.clone());
        assert_eq!(verify(&first, now), Ok("it's: #1".to_owned()));
        assert_eq!(verify(&first, end), Err(CredentialError::Expired(end)));
        assert_eq!(verify(&second, now), Err(CredentialError::Revoked));
        assert_eq!(verify(token::EXAMPLE, now).unwrap_err().cause(), Cause::UnknownToken);
        assert_eq!(tokens.verify(&second, &Digest::default(), now).unwrap_err().cause(), Cause::WrongSecret);
    }

    #[test]
    fn ids_that_look_like_numbers_stay_text() {
        for id in ["00123456", "1e345678", "0x123abc"] {
            assert!(load(&FILE.replace("4kQ9xT2b", id)).unwrap().hash_of(id).is_some(), "{id}");
        }
    }

    #[test]
    fn faults_of_a_file_name_their_line() {
        for (text, reason) in [
            (FILE.replace("role: read", "role: raed"), "line 3: role: \"raed\" is not a role"),
            (FILE.replace("role:", "rolle:"), "line 6"),
            (FILE.replace("sha256:a8", "sha256:"), "line 3: hash: "),
            (FILE.replace("2027-12-18", "18.12.2027"), "line 3: expires: \"18.12.2027\" is not a time"),
            (FILE.replace("2027-12-18", token::EXAMPLE), "[REDACTED:token]"),
            (FILE.replace("[shop]", "[]"), "line 3: tenants: no tenant"),
            (format!("{FILE}{}", &FILE[19..]), "line 9: an earlier token has the id"),
            (FILE.replace("version: 1", "version: 2"), "version 2"),
            ("version: 1\n".to_owned(), "tokens"),
            (String::new(), "tokens: []"),
        ] {
            let error = load(&text).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("a84c1031"), "{error}");
        }
        assert_eq!(load(&TokenList::default().to_yaml()).unwrap().count(), 0);
    }
}
