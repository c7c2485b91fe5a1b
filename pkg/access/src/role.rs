//! Roles: rights, a restriction of what they read, and labels for what they push.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::TenantIds;
use tailwater_visibility::redact::Patterns;
use tailwater_visibility::{Restriction, RestrictionConfig, Views};

use crate::Error;

/// A kind of request that a role may make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    /// Storing lines.
    Push,
    /// Queries, tails, labels and statistics.
    Read,
    /// Streaming sessions.
    Stream,
    /// Connecting as an agent that sends on demand.
    Agent,
    /// The metrics of the server.
    Metrics,
    /// Deleting lines and listing everybody's tails; with all tenants, the server itself.
    Admin,
    /// Changing and muting alerting and recording rules.
    Rules,
    /// Marking a push as backfill, which `Admin` allows too.
    Backfill,
    /// Changing the saved views of the web page.
    Views,
}

impl Right {
    /// All rights with their names.
    pub const ALL: [(&str, Self); 9] = [
        ("push", Self::Push),
        ("read", Self::Read),
        ("stream", Self::Stream),
        ("agent", Self::Agent),
        ("metrics", Self::Metrics),
        ("admin", Self::Admin),
        ("rules", Self::Rules),
        ("backfill", Self::Backfill),
        ("views", Self::Views),
    ];

    /// The name in the configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }

    /// The action that the right allows, as it follows "may" in a message.
    #[must_use]
    pub fn action(self) -> &'static str {
        match self {
            Self::Agent => "connect as an agent",
            Self::Metrics => "read metrics",
            Self::Admin => "administer",
            Self::Rules => "change rules",
            Self::Backfill => "push backfill",
            Self::Views => "change views",
            Self::Push | Self::Read | Self::Stream => self.name(),
        }
    }
}

const BUILT_IN: [(&str, &[Right]); 5] = [
    ("push", &[Right::Push]),
    ("read", &[Right::Read, Right::Stream]),
    ("agent", &[Right::Agent, Right::Push]),
    ("metrics", &[Right::Metrics]),
    (
        "admin",
        &[
            Right::Push,
            Right::Read,
            Right::Stream,
            Right::Agent,
            Right::Metrics,
            Right::Admin,
            Right::Rules,
            Right::Views,
        ],
    ),
];

/// A role as configured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleConfig {
    /// At least one.
    pub rights: Vec<Right>,
    /// Selectors of which a visible stream matches one. Empty: all streams are visible.
    pub select: Vec<String>,
    /// LogQL stages that a visible line passes.
    pub lines: String,
    /// Names of patterns.
    pub redact: Vec<String>,
    /// Labels and fields of structured metadata that are not redacted.
    pub keep_labels: Vec<String>,
    /// Volumes and statistics come from indexes, which know only `select`.
    pub fast_volumes: bool,
    /// Labels of every pushed stream, in place of those that were sent.
    pub set_labels: BTreeMap<String, String>,
    /// Longest timeout of its sessions, if that is less than the server's.
    pub max_session: Option<Duration>,
}

/// A valid role.
#[derive(Debug)]
pub struct Role {
    name: String,
    config: RoleConfig,
    restriction: Option<Arc<Restriction>>,
}

impl Role {
    fn new(name: &str, config: &RoleConfig, patterns: &Patterns) -> Result<Self, Error> {
        let hidden = RestrictionConfig {
            select: config.select.clone(),
            lines: config.lines.clone(),
            redact: config.redact.clone(),
            keep_labels: config.keep_labels.clone(),
            fast_volumes: config.fast_volumes,
        };
        let restriction = Restriction::of_role(&hidden, patterns)?.map(Arc::new);

        let role = Self { name: name.to_owned(), config: config.clone(), restriction };
        role.check().map_err(Error::InvalidRole)?;
        Ok(role)
    }

    fn check(&self) -> Result<(), String> {
        if self.name.is_empty() || !self.name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-.:".contains(&b)) {
            return Err("a name consists of letters, digits, _ - . and :".to_owned());
        }

        if self.config.rights.is_empty() {
            return Err("rights: the role has no permissions; write for example rights: [read]".to_owned());
        }
        if self.restriction.is_some() && (self.has(Right::Admin) || self.has(Right::Metrics)) {
            let reason = "select, lines and redact cannot hold for admin or metrics, which tell of all lines";
            return Err(format!("{reason}; make two roles"));
        }

        if !self.config.set_labels.is_empty() && !self.has(Right::Push) {
            return Err("set_labels: requires the push permission".to_owned());
        }
        if let Some(label) = self.config.set_labels.keys().find(|label| !is_label_name(label)) {
            return Err(format!("set_labels: {label:?} is not a label name; allowed: letters, digits and _"));
        }

        Ok(())
    }

    /// The name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The role as configured.
    #[must_use]
    pub fn config(&self) -> &RoleConfig {
        &self.config
    }

    /// Returns true if the role has a right.
    #[must_use]
    pub fn has(&self, right: Right) -> bool {
        self.config.rights.contains(&right)
    }

    /// The streams, lines and texts that the role does not see, if any.
    #[must_use]
    pub fn restriction(&self) -> Option<&Arc<Restriction>> {
        self.restriction.as_ref()
    }

    /// The role's views of some tenants.
    #[must_use]
    pub fn views(&self, tenants: TenantIds) -> Views {
        Views::new(tenants, self.restriction.clone())
    }

    /// Selectors that admit streams without any of their labels.
    pub fn open_selectors(&self) -> impl Iterator<Item = &String> {
        self.config.select.iter().filter(|text| tailwater_logql::parse_selector(text).is_err())
    }
}

fn is_label_name(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// The built-in roles and those of a configuration.
#[derive(Clone, Debug)]
pub struct Roles(BTreeMap<String, Arc<Role>>);

impl Default for Roles {
    fn default() -> Self {
        let mut roles = BTreeMap::new();
        for (name, rights) in BUILT_IN {
            let config = RoleConfig { rights: rights.to_vec(), ..RoleConfig::default() };
            roles.insert(name.to_owned(), Arc::new(Role { name: name.to_owned(), config, restriction: None }));
        }
        Self(roles)
    }
}

impl Roles {
    /// Compiles own roles.
    ///
    /// # Errors
    /// A role is invalid, or has the name of a built-in one. The text begins with its name.
    pub fn new(own: &BTreeMap<String, RoleConfig>, patterns: &Patterns) -> Result<Self, Error> {
        let mut roles = Self::default();
        for (name, config) in own {
            let role = Role::new(name, config, patterns).map_err(|error| error.at(name))?;
            if roles.0.insert(name.clone(), Arc::new(role)).is_some() {
                return Err(Error::InvalidRole("this role is built in; choose another name".to_owned()).at(name));
            }
        }
        Ok(roles)
    }

    /// Looks up a role.
    ///
    /// # Errors
    /// There is no such role. The text lists the known ones.
    pub fn get(&self, name: &str) -> Result<&Arc<Role>, Error> {
        let unknown = || Error::UnknownRole { name: name.to_owned(), known: self.0.keys().cloned().collect() };
        self.0.get(name).ok_or_else(unknown)
    }

    /// All roles, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Role>> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_roles_are_refused_with_name_and_key() {
        let read = || RoleConfig { rights: vec![Right::Read], ..RoleConfig::default() };
        let select = |text: &str| RoleConfig { select: vec![text.to_owned()], ..read() };
        for (name, config, reason) in [
            ("read", read(), "read: this role is built in"),
            ("r", RoleConfig::default(), "r: rights: the role has no permissions"),
            ("r", select("team=a"), "r: select: \"team=a\" is no selector"),
            ("r", select("{a=\"b\"} |= \"c\""), "r: select: "),
            ("r", select("{a=~\"(\"}"), "r: select: "),
            ("r", RoleConfig { lines: "| drop __error__".to_owned(), ..read() }, "r: lines: allowed are line filters"),
            ("r", RoleConfig { lines: "json".to_owned(), ..read() }, "r: lines: \"json\" is no pipeline"),
            ("r", RoleConfig { redact: vec!["card".to_owned()], ..read() }, "r: redact: \"card\" is no pattern"),
            ("r", RoleConfig { rights: vec![Right::Metrics], ..select("{a=\"b\"}") }, "r: select, lines and redact"),
            ("r", RoleConfig { set_labels: [("a".into(), "b".into())].into(), ..read() }, "r: set_labels: requires"),
        ] {
            let error = Roles::new(&[(name.to_owned(), config)].into(), &Patterns::default()).unwrap_err().to_string();
            assert!(error.starts_with(reason), "{error}");
        }
    }
}
