//! `auth.*` and `redaction.*`: credentials, roles and patterns.
//!
//! Invariant: no mistake opens anything. A value that is empty or refers to an unset variable is an
//! error wherever leaving it out would allow more.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use serde_json::{Map, Value, json};
use tailwater_access::jwt::{Algorithm, IssuerConfig, OidcConfig, RoleMapping};
use tailwater_access::{Right, RoleConfig, Roles, Tenants};
use tailwater_model::{Limits, TenantId};
use tailwater_visibility::redact::{OwnPattern, Patterns};
use tailwater_yaml::Yaml;

use super::formats::{Choice, Flag, NamedValues, Text, TextList, TimeSpan, ValueFormat, scalar};
use super::keys::CONFIG_KEYS;
use super::{ClientAuth, Config, issuers};

/// `auth.*`
#[derive(Clone, Debug, PartialEq)]
pub struct AuthConfig {
    /// The file with the hashes of tokens. Empty: none.
    pub tokens_file: PathBuf,
    /// Own roles by name.
    pub roles: BTreeMap<String, RoleConfig>,
    /// The issuer, if `auth.jwt` is a section.
    pub jwt: IssuerConfig,
    /// The issuers, if `auth.jwt` is a list.
    pub jwt_list: Vec<IssuerConfig>,
    /// The provider with which people sign in. See [`Self::provider`].
    pub oidc: OidcConfig,
    /// Networks whose `X-Forwarded-For` and `X-Forwarded-Proto` count.
    pub trusted_proxies: Vec<IpNet>,
    /// Wrong credentials after which an address is blocked. 0 means no limit.
    pub failures_per_minute: u32,
    /// Longest life of a sign-in, on the web page or by `tailwater login`.
    pub cookie_lifetime: Duration,
    /// A path, `stderr` or `off`. Empty means `audit.jsonl` in [`Config::data_dir`].
    pub audit_file: String,
    /// Refuse requests whose audit record cannot be written.
    pub audit_required: bool,
    /// Record queries and tails too.
    pub audit_reads: bool,
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self {
            tokens_file: PathBuf::new(),
            roles: BTreeMap::new(),
            jwt: IssuerConfig::default(),
            jwt_list: Vec::new(),
            oidc: OidcConfig::default(),
            trusted_proxies: Vec::new(),
            failures_per_minute: 10,
            cookie_lifetime: Duration::from_secs(12 * 3600),
            audit_file: String::new(),
            audit_required: false,
            audit_reads: false,
        }
    }
}

impl AuthConfig {
    /// Returns true if requests need a credential.
    #[must_use]
    pub fn is_on(&self) -> bool {
        !self.tokens_file.as_os_str().is_empty() || self.issuers().next().is_some() || self.provider().is_some()
    }

    /// The provider of OpenID Connect, if one is configured.
    #[must_use]
    pub fn provider(&self) -> Option<&OidcConfig> {
        (self.oidc != OidcConfig::default()).then_some(&self.oidc)
    }

    /// The issuers of JWTs.
    pub fn issuers(&self) -> impl Iterator<Item = &IssuerConfig> {
        self.jwt_list.iter().chain([&self.jwt].into_iter().filter(|jwt| **jwt != IssuerConfig::default()))
    }
}

impl Config {
    /// The built-in roles and the own ones.
    ///
    /// # Errors
    /// A role is invalid. That of a loaded configuration is not.
    pub fn roles(&self) -> Result<Roles, tailwater_access::Error> {
        Roles::new(&self.auth.roles, &self.redaction_patterns)
    }
}

/// The result of setting one key of a map.
enum Field {
    Set,
    Unknown,
}

/// Calls `set` with each key of a map and its value.
fn read_map(
    node: &Yaml,
    allowed: &str,
    mut set: impl FnMut(&str, &Yaml) -> Result<Field, String>,
) -> Result<(), String> {
    let Yaml::Map(pairs) = node else { return Err(format!("found {}; allowed: {allowed}", node.kind())) };

    for (key, node) in pairs {
        let key = key.value.text().unwrap_or("~");
        match set(key, &node.value) {
            Ok(Field::Set) => {}
            Ok(Field::Unknown) => return Err(format!("unknown key {key:?}; allowed: {allowed}")),
            Err(what) => return Err(format!("{key}: {what}")),
        }
    }
    Ok(())
}

fn read_list<T>(node: &Yaml, read: impl Fn(&Yaml) -> Result<T, String>) -> Result<Vec<T>, String> {
    match node {
        Yaml::Null => Ok(Vec::new()),
        Yaml::List(items) => {
            let numbered = items.iter().zip(1..);
            numbered.map(|(item, number)| read(&item.value).map_err(|what| format!("entry {number}: {what}"))).collect()
        }
        other => Err(format!("found {}; allowed: a list", other.kind())),
    }
}

impl NamedValues for Right {
    const ALL: &[(&str, Self)] = &Self::ALL;
}

impl NamedValues for Algorithm {
    const ALL: &[(&str, Self)] = &Self::ALL;
}

/// A list of names of a type.
pub(super) struct Choices<T>(std::marker::PhantomData<T>);

impl<T: NamedValues> ValueFormat for Choices<T> {
    type Value = Vec<T>;

    fn parse(node: &Yaml) -> Result<Vec<T>, String> {
        TextList::parse(node)?.into_iter().map(|name| Choice::parse(&Yaml::Scalar(name))).collect()
    }

    fn to_json(value: &Vec<T>) -> Value {
        value.iter().map(Choice::to_json).collect()
    }
}

/// `auth.roles`
pub(super) struct RoleConfigs;

impl ValueFormat for RoleConfigs {
    type Value = BTreeMap<String, RoleConfig>;

    fn parse(node: &Yaml) -> Result<Self::Value, String> {
        let mut roles = BTreeMap::new();
        read_map(node, "a map of role names", |name, role| {
            roles.insert(name.to_owned(), read_role(role)?);
            Ok(Field::Set)
        })?;
        Ok(roles)
    }

    fn to_json(value: &Self::Value) -> Value {
        let role = |role: &RoleConfig| {
            let mut keys = json!({
                "rights": Choices::to_json(&role.rights), "select": role.select, "lines": role.lines,
                "redact": role.redact, "keep_labels": role.keep_labels, "fast_volumes": role.fast_volumes,
                "set_labels": role.set_labels, "max_session": role.max_session.as_ref().map(TimeSpan::to_json),
            });

            let defaults = [json!([]), json!({}), json!(""), json!(false), json!(null)];
            if let Some(keys) = keys.as_object_mut() {
                keys.retain(|_, value| !defaults.contains(value));
            }
            keys
        };
        Value::Object(value.iter().map(|(name, config)| (name.clone(), role(config))).collect())
    }
}

fn read_role(node: &Yaml) -> Result<RoleConfig, String> {
    const KEYS: &str = "rights, select, lines, redact, keep_labels, fast_volumes, set_labels, max_session";

    let mut role = RoleConfig::default();
    read_map(node, KEYS, |key, value| set_role_field(&mut role, key, value))?;
    Ok(role)
}

fn set_role_field(role: &mut RoleConfig, key: &str, value: &Yaml) -> Result<Field, String> {
    const QUOTED: &str = "a text in quotes, such as '{team=\"shop\"}'";

    match (key, value) {
        ("rights", _) => role.rights = Choices::parse(value)?,
        ("select", Yaml::List(items)) if items.is_empty() => {
            return Err("it is empty; leave it out for all streams".to_owned());
        }
        ("select", Yaml::List(_)) => role.select = read_list(value, |item| not_empty(item, QUOTED))?,
        ("select", _) => role.select = vec![not_empty(value, QUOTED)?],
        ("lines", _) => role.lines = not_empty(value, "stages in quotes, such as '!= \"audit\"'")?,
        ("redact", Yaml::Null) => return Err("it is empty; allowed: a list of patterns, such as [all]".to_owned()),
        ("redact", _) => role.redact = TextList::parse(value)?,
        ("keep_labels", _) => role.keep_labels = TextList::parse(value)?,
        ("fast_volumes", _) => role.fast_volumes = Flag::parse(value)?,
        ("max_session", _) => {
            let longest = TimeSpan::parse(value)?;
            if longest < Duration::from_secs(1) {
                return Err("it is too short; allowed: 1s and more".to_owned());
            }
            role.max_session = Some(longest);
        }
        ("set_labels", _) => read_map(value, "a map of labels", |name, value| {
            role.set_labels.insert(name.to_owned(), not_empty(value, "a text")?);
            Ok(Field::Set)
        })?,
        _ => return Ok(Field::Unknown),
    }
    Ok(Field::Set)
}

fn not_empty(node: &Yaml, allowed: &str) -> Result<String, String> {
    match scalar(node, allowed)?.trim() {
        "" => Err(format!("it is empty; allowed: {allowed}")),
        text => Ok(text.to_owned()),
    }
}

/// `auth.jwt.role_map`
pub(super) struct RoleMap;

impl ValueFormat for RoleMap {
    type Value = Vec<RoleMapping>;

    fn parse(node: &Yaml) -> Result<Self::Value, String> {
        read_list(node, |entry| {
            let mut mapping = RoleMapping { claim: String::new(), role: String::new(), tenants: None };
            read_map(entry, "claim, role, tenants", |key, value| {
                match key {
                    "claim" => mapping.claim = Text::parse(value)?,
                    "role" => mapping.role = Text::parse(value)?,
                    "tenants" => {
                        let names = TextList::parse(value)?;
                        mapping.tenants = Some(Tenants::parse(&names).map_err(|error| error.to_string())?);
                    }
                    _ => return Ok(Field::Unknown),
                }
                Ok(Field::Set)
            })?;
            if mapping.claim.is_empty() { Err("it has no claim".to_owned()) } else { Ok(mapping) }
        })
    }

    fn to_json(value: &Self::Value) -> Value {
        let entry = |mapping: &RoleMapping| {
            let mut entry = json!({ "claim": mapping.claim, "role": mapping.role });
            if let Some(tenants) = &mapping.tenants {
                entry["tenants"] = tenants.names().into();
            }
            entry
        };
        value.iter().map(entry).collect()
    }
}

/// `auth.jwt` as a list. Each entry has the keys of the section.
pub(super) struct Issuers;

impl Issuers {
    const PREFIX: &str = "auth.jwt.";
}

impl ValueFormat for Issuers {
    type Value = Vec<IssuerConfig>;

    fn parse(node: &Yaml) -> Result<Self::Value, String> {
        let keys = || CONFIG_KEYS.iter().filter_map(|key| Some((key.path.strip_prefix(Self::PREFIX)?, key)));
        let allowed = keys().map(|(name, _)| name).collect::<Vec<_>>().join(", ");
        read_list(node, |entry| {
            let mut config = Config::default();
            read_map(entry, &allowed, |wanted, value| {
                let Some((_, key)) = keys().find(|(name, _)| *name == wanted) else { return Ok(Field::Unknown) };
                (key.set)(&mut config, value)?;
                Ok(Field::Set)
            })?;
            Ok(config.auth.jwt)
        })
    }

    fn to_json(value: &Self::Value) -> Value {
        let entry = |issuer: &IssuerConfig| {
            let config =
                Config { auth: AuthConfig { jwt: issuer.clone(), ..AuthConfig::default() }, ..Config::default() };
            let keys = CONFIG_KEYS.iter();
            Value::Object(
                keys.filter_map(|key| Some((key.path.strip_prefix(Self::PREFIX)?.to_owned(), (key.get)(&config))))
                    .collect(),
            )
        };
        // An empty map takes the keys of the section.
        if value.is_empty() { Value::Object(Map::new()) } else { value.iter().map(entry).collect() }
    }
}

/// Addresses and networks.
pub(super) struct Networks;

impl ValueFormat for Networks {
    type Value = Vec<IpNet>;

    fn parse(node: &Yaml) -> Result<Self::Value, String> {
        let network = |text: &String| {
            let parsed = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
            parsed
                .map_err(|_| format!("{text:?} is not an address or network; allowed: 10.0.0.7, 10.0.0.0/8, fd00::/8"))
        };
        TextList::parse(node)?.iter().map(network).collect()
    }

    fn to_json(value: &Self::Value) -> Value {
        value.iter().map(ToString::to_string).collect()
    }
}

/// `redaction.patterns`
pub(super) struct OwnPatterns;

impl ValueFormat for OwnPatterns {
    type Value = Patterns;

    fn parse(node: &Yaml) -> Result<Patterns, String> {
        let own = read_list(node, |entry| {
            let mut own = OwnPattern::default();
            read_map(entry, "name, pattern, replacement", |key, value| {
                let field = match key {
                    "name" => &mut own.name,
                    "pattern" => &mut own.pattern,
                    "replacement" => &mut own.replacement,
                    _ => return Ok(Field::Unknown),
                };
                *field = Text::parse(value).map_err(|what| format!("{what} in quotes"))?;
                Ok(Field::Set)
            })?;
            Ok(own)
        })?;
        Patterns::new(own).map_err(|error| error.to_string())
    }

    fn to_json(value: &Patterns) -> Value {
        value.own().map(|own| json!(own)).collect()
    }
}

/// The error for a key of [`is_guarding`] with an unset variable.
pub(super) const INCOMPLETE: &str = "it protects log data, so no part of it may be missing";

/// Returns true if a key must not lose a part to an unset variable.
pub(super) fn is_guarding(path: &str) -> bool {
    path.starts_with("auth.") || path.ends_with(".redact")
}

/// Checks that the patterns of `redact` exist.
pub(super) fn check_redact<'a>(
    config: &Config,
    limits: impl IntoIterator<Item = (&'a TenantId, &'a Limits)>,
) -> Option<String> {
    let error = |limits: &Limits| config.redaction_patterns.redactor(&limits.redact).err();
    limits.into_iter().find_map(|(tenant, limits)| Some(format!("{tenant}.redact: {}", error(limits)?)))
}

/// Checks combinations of settings. Each error contains the setting to change.
pub(super) fn check_combinations(config: &Config) -> Vec<(&'static str, String)> {
    let auth = &config.auth;
    let mut errors = Vec::new();
    let overrides = config.runtime_config.overrides.as_ref().map_or(&config.overrides, |all| &all.limits);
    match config.redaction_patterns.redactor(&config.limits.redact) {
        Err(error) => errors.push(("limits_config.redact", error.to_string())),
        Ok(_) => errors.extend(check_redact(config, overrides).map(|what| ("overrides", what))),
    }

    match config.roles() {
        Err(error) => errors.push(("auth.roles", error.to_string())),
        Ok(roles) => errors.extend(issuers::check(auth, &roles)),
    }

    if auth.audit_required && matches!(auth.audit_file.as_str(), "off" | "false") {
        errors.push(("auth.audit_required", "auth.audit_file is off; leave one of them out".to_owned()));
    }
    if auth.cookie_lifetime < Duration::from_secs(1) {
        errors.push(("auth.cookie_lifetime", "it is too short; allowed: 1s and more".to_owned()));
    }
    errors
}

/// Checks that members of a cluster with access control prove themselves to each other.
pub(super) fn check_cluster(config: &Config) -> Option<(&'static str, String)> {
    let is_guarded = !config.cluster.secret.is_empty()
        || !config.cluster.secret_file.as_os_str().is_empty()
        || config.server.grpc_tls.client_auth_type == ClientAuth::RequireAndVerifyClientCert;
    let what = "with access control, members must authenticate each other, or anyone who can reach the gRPC port can \
         read every tenant; set cluster.secret, or server.grpc_tls_config.client_auth_type: \
         RequireAndVerifyClientCert";
    (config.auth.is_on() && config.is_clustered() && !is_guarded).then(|| ("cluster.secret", what.to_owned()))
}

/// Warnings about selectors that admit too much or too little, and about issuers without TLS.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    for role in config.roles().unwrap_or_default().iter() {
        let place = format!("auth.roles: {}: select", role.name());
        for selector in role.open_selectors() {
            warnings
                .push(format!("{place}: {selector} requires no label, so streams that lack its labels are visible"));
        }

        let compared = role.restriction().into_iter().flat_map(|restriction| restriction.compared_labels());
        for label in BTreeSet::from_iter(compared) {
            if is_replaced_on_arrival(config, label) {
                warnings.push(format!(
                    "{place}: redact replaces every value of the label {label} when lines arrive, so the role misses \
                     streams that have it; list it in redact_keep_labels"
                ));
            }
        }
    }

    warnings.extend(issuers::warnings(&config.auth));
    warnings
}

/// Returns true if the limits of some tenant make a label a secret by its name.
fn is_replaced_on_arrival(config: &Config, label: &str) -> bool {
    let overrides = config.runtime_config.overrides.as_ref().map_or(&config.overrides, |all| &all.limits);
    overrides.values().chain([&config.limits]).any(|limits| {
        let redactor = config.redaction_patterns.redactor(&limits.redact).ok().flatten();
        let is_kept = limits.redact_keep_labels.iter().any(|kept| kept == label);
        !is_kept && redactor.is_some_and(|redactor| redactor.is_secret_field(label.as_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PrintMode;

    const JWT: &str = "issuer: i, audience: a, keys_file: k";

    #[test]
    fn access_settings_survive_printing() {
        let rest = "  roles: {r: {rights: [read, push], select: '{a=\"b\", c=\"d\"}', redact: [all, n], set_labels: {a: b}}}\n  \
                    trusted_proxies: [10.0.0.1, 'fd00::/8']\nredaction: {patterns: [{name: n, pattern: 'x(?P<y>y)', replacement: '<${y}>'}]}";
        let map = "role_map: [{claim: c, role: r, tenants: [t]}]";

        for jwt in [format!("{{{JWT}, {map}}}"), format!("[{{{JWT}}}, {{{JWT}, {map}}}]")] {
            let config = Config::parse(&format!("auth:\n  jwt: {jwt}\n{rest}"), "test").unwrap().config;
            assert_eq!(config.redaction_patterns.own().next().unwrap().replacement, "<${y}>");
            assert_eq!(config.auth.issuers().last().unwrap().role_map.len(), 1);
            assert_eq!(Config::parse(&config.to_yaml(PrintMode::Diff), "printed").unwrap().config, config);
        }
    }

    #[test]
    fn mistakes_that_would_open_access_are_errors() {
        let role = |keys: &str| format!("auth: {{tokens_file: t, roles: {{r: {{rights: [read], {keys}}}}}}}");
        for (text, reason) in [
            ("auth: {tokens_file: '${UNSET}'}".to_owned(), "the environment does not set UNSET"),
            ("auth: {jwt: {keys_file: k}}".to_owned(), "auth.jwt.issuer: it is missing"),
            (format!("auth: {{jwt: [{{{JWT}, leeway: 6m}}]}}"), "entry 1: leeway: it is too long"),
            ("auth: {jwt: {issuer: i, audience: a, keys_url: 'id/keys'}}".to_owned(), "keys_url: it is not a URL"),
            (format!("auth: {{jwt: {{{JWT}, keys_url: 'https://i'}}}}"), "exactly one of keys_file, keys_url and"),
            ("auth: {oidc: {client_id: c}}".to_owned(), "auth.oidc.issuer: it is missing"),
            ("auth: {oidc: {issuer: 'https://i'}}".to_owned(), "auth.oidc.client_id: it is missing"),
            ("auth: {oidc: {issuer: 'https://u:p@i', client_id: c}}".to_owned(), "must not have a user"),
            (
                "auth: {oidc: {issuer: 'https://i/.well-known/openid-configuration', client_id: c}}".to_owned(),
                "leave /.well-known/openid-configuration out",
            ),
            (
                "auth: {oidc: {issuer: 'https://i', client_id: c, role_map: [{claim: g, role: r}]}}".to_owned(),
                "auth.oidc.role_map: \"r\" is not a role",
            ),
            (role("select: []"), "r: select: it is empty"),
            (role("select: ['{a=\"b\"}', '${UNSET}']"), "does not set UNSET"),
            (role("selct: '{a=\"b\"}'"), "r: unknown key \"selct\""),
            (role("lines: null"), "r: lines: found nothing"),
            (role("redact: [mail]"), "r: redact: \"mail\" is no pattern"),
            ("overrides: {t: {redact: [mail]}}".to_owned(), "t.redact: \"mail\" is no pattern"),
            ("{auth: {tokens_file: t}, target: ingester}".to_owned(), "set cluster.secret, or server.grpc_tls_config"),
        ] {
            let error = Config::parse(&text, "test").unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
