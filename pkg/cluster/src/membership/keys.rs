//! Encoding of a member as gossip keys and values.
//!
//! Invariants:
//! * `state` is written last, and values arrive in the order in which they were written. A member
//!   that has `state` is thus complete.
//! * Received values are validated. A member with a missing or invalid value is not listed, and no
//!   value causes a panic.

use std::net::SocketAddr;

use chitchat::NodeState;
use tailwater_model::{LogId, Seq};

use crate::health::Health;
use crate::member::{Member, MemberState, ReplicaCount, Role};

/// Maximum length of a name in bytes.
pub(super) const MAX_NAME_BYTES: usize = 253;

/// Maximum length of all values except `logs`, in bytes.
const MAX_VALUE_BYTES: usize = 1024;

/// Maximum number of logs that a member announces. Every node stores them for every member: 26 KiB
/// each at most.
pub(super) const MAX_LOGS: usize = 1024;

pub(super) const STATE: &str = "state";
pub(super) const LOGS: &str = "logs";
const FLUSHED: &str = "flushed";
const STORE: &str = "store";
const LACKS_STORE: &str = "lacks_store";
const TOKENS: &str = "tokens";
const REPLICAS: &str = "replicas";
const FLOOR: &str = "floor";
const HEALTH: &str = "health";
const RULER: &str = "ruler";
const PROTOCOL: &str = "protocol";
const MAX_BLOCK_VERSION: &str = "max_block_version";

/// Returns the keys and values of a member in the order in which they must be written.
pub(super) fn encode(member: &Member) -> Vec<(String, String)> {
    // A node must not be listed without a store that it knows.
    let store = member.store.map(|store| (STORE, store.to_string()));
    let others = [
        ("role", member.role.to_string()),
        ("zone", member.zone.clone().unwrap_or_default()),
        ("version", member.version.clone()),
        (PROTOCOL, member.protocol.to_string()),
        (MAX_BLOCK_VERSION, member.max_block_version.to_string()),
        (RULER, member.has_ruler.to_string()),
        ("http", member.http.clone()),
        ("grpc", member.grpc.to_string()),
        (LOGS, logs(&member.logs)),
        (STATE, member.state.to_string()),
    ];
    store.into_iter().chain(others).map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Writes the values of this node that can change.
pub(super) fn write_changes(me: &Member, state: &mut NodeState) {
    if let Some(health) = &me.health {
        state.set(HEALTH, health);
    }
    if let Some(count) = me.replicas {
        state.set(REPLICAS, replicas(count));
    }
    if let Some(floor) = me.floor {
        state.set(FLOOR, floor);
    }
    state.set(LOGS, logs(&me.logs));
    state.set(STATE, me.state);
    if let Some(head) = me.flushed {
        state.set(FLUSHED, head.get());
    } else if state.get(FLUSHED).is_some() {
        state.set(FLUSHED, "");
    }
    if let Some(store) = me.store {
        state.set(STORE, store);
    }
    if me.lacks_store || state.get(LACKS_STORE).is_some() {
        state.set(LACKS_STORE, me.lacks_store);
    }
    if let Some(digest) = &me.tokens {
        state.set(TOKENS, digest);
    }
}

/// Returns all values of a member as `key=value`, for an answer to a call.
pub(crate) fn describe(member: &Member) -> Vec<String> {
    let further = [
        ("name", Some(member.name.clone())),
        ("generation", Some(member.generation.to_string())),
        ("gossip", Some(member.gossip.to_string())),
        (FLUSHED, member.flushed.map(|head| head.get().to_string())),
        (LACKS_STORE, member.lacks_store.then(|| true.to_string())),
        (TOKENS, member.tokens.clone()),
        (REPLICAS, member.replicas.map(replicas)),
        (FLOOR, member.floor.map(|floor| floor.to_string())),
        (HEALTH, member.health.as_ref().map(Health::to_string)),
    ];

    let further = further.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    encode(member).into_iter().chain(further).map(|(key, value)| format!("{key}={value}")).collect()
}

/// Parses the result of [`describe`]. Returns `None` if a value is missing or invalid.
pub(super) fn parse_description(values: &[String]) -> Option<Member> {
    let get = |key: &str| values.iter().find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='));
    parse((get("name")?, get("generation")?.parse().ok()?, get("gossip")?.parse().ok()?), get)
}

pub(super) fn logs(logs: &[LogId]) -> String {
    logs.iter().take(MAX_LOGS).map(LogId::to_string).collect::<Vec<_>>().join(",")
}

fn replicas(count: ReplicaCount) -> String {
    format!("{}/{}", count.up_to_date, count.wanted)
}

fn parse_replicas(text: &str) -> Option<ReplicaCount> {
    let (up_to_date, wanted) = text.split_once('/')?;
    Some(ReplicaCount { up_to_date: up_to_date.parse().ok()?, wanted: wanted.parse().ok()? })
}

/// Parses the values of a member. Returns `None` if any is missing or invalid.
pub(super) fn parse<'a>(
    (name, generation, gossip): (&str, u64, SocketAddr),
    get: impl Fn(&str) -> Option<&'a str>,
) -> Option<Member> {
    let value =
        |key: &str| get(key).filter(|value| value.len() <= MAX_VALUE_BYTES && !value.contains(char::is_control));
    if !is_valid_name(name) {
        return None;
    }
    let logs = get(LOGS).filter(|value| value.len() <= MAX_LOGS * 27)?;
    Some(Member {
        name: name.to_owned(),
        generation,
        role: match value("role")? {
            "all" => Role::All,
            "ingester" => Role::Ingester,
            "querier" => Role::Querier,
            _ => return None,
        },
        state: match value(STATE)? {
            "joining" => MemberState::Joining,
            "active" => MemberState::Active,
            "leaving" => MemberState::Leaving,
            _ => return None,
        },
        zone: Some(value("zone")?).filter(|zone| !zone.is_empty()).map(str::to_owned),
        version: value("version")?.to_owned(),
        protocol: value(PROTOCOL).map_or(Some(1), |version| version.parse().ok())?,
        // A member that is not listed would hold no version back, so an invalid value counts as 1.
        max_block_version: value(MAX_BLOCK_VERSION).and_then(|version| version.parse().ok()).unwrap_or(1),
        http: value("http").filter(|url| url.starts_with("http://") || url.starts_with("https://"))?.to_owned(),
        grpc: value("grpc")?.parse().ok()?,
        gossip,
        logs: logs.split(',').filter(|log| !log.is_empty()).map(|log| log.parse().ok()).collect::<Option<_>>()?,
        flushed: value(FLUSHED).and_then(|head| head.parse().ok()).map(Seq::new),
        store: value(STORE).and_then(|store| store.parse().ok()),
        lacks_store: value(LACKS_STORE) == Some("true"),
        tokens: value(TOKENS).map(str::to_owned),
        replicas: value(REPLICAS).and_then(parse_replicas),
        floor: value(FLOOR).and_then(|floor| floor.parse().ok()),
        health: value(HEALTH).map(Health::parse),
        has_ruler: value(RULER) == Some("true"),
        alive: false,
    })
}

/// Returns true if a node may have this name.
pub(super) fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains(|c: char| c.is_control() || c.is_whitespace())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::testing::member;

    const GOSSIP: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7946);

    fn parse_values(name: &str, values: &BTreeMap<String, String>) -> Option<Member> {
        parse((name, 7, GOSSIP), |key| values.get(key).map(String::as_str))
    }

    #[test]
    fn members_round_trip() {
        let mut member_in = member("a", Role::All, Some("z1"), &[1, 2]);
        for (state, zone) in
            [(MemberState::Joining, None), (MemberState::Active, Some("z1")), (MemberState::Leaving, Some("z2"))]
        {
            member_in.state = state;
            member_in.zone = zone.map(str::to_owned);
            let values = encode(&member_in);
            assert_eq!(values.last().map(|(key, _)| key.as_str()), Some(STATE));
            let read = parse_values("a", &values.into_iter().collect()).unwrap();
            let (generation, gossip) = (7, GOSSIP);
            assert_eq!(read, Member { generation, gossip, alive: false, ..member_in.clone() });
        }
    }

    #[test]
    fn member_with_a_missing_or_invalid_value_is_ignored() {
        let values: BTreeMap<_, _> = encode(&member("a", Role::All, None, &[1])).into_iter().collect();
        assert!(parse_values("a", &values).is_some());
        for key in values.keys().filter(|key| ![PROTOCOL, MAX_BLOCK_VERSION, RULER].contains(&key.as_str())) {
            let mut incomplete = values.clone();
            incomplete.remove(key);
            assert_eq!(parse_values("a", &incomplete), None, "without {key}");
        }
        for (key, invalid) in [
            ("role", "boss"),
            ("state", ""),
            (PROTOCOL, "x"),
            ("grpc", "host:1"),
            ("http", "ftp://x"),
            (LOGS, "x"),
            (LOGS, "a,,b"),
        ] {
            let mut other = values.clone();
            other.insert(key.to_owned(), invalid.to_owned());
            assert_eq!(parse_values("a", &other), None, "{key}={invalid}");
        }
        for name in ["", "a b", "a\n", &"x".repeat(254)] {
            assert_eq!(parse_values(name, &values), None, "{name:?}");
        }
    }

    #[test]
    fn member_without_a_valid_block_version_reads_version_1() {
        let mut values: BTreeMap<_, _> = encode(&member("a", Role::All, None, &[1])).into_iter().collect();
        assert_eq!(parse_values("a", &values).unwrap().max_block_version, 2);

        values.insert(MAX_BLOCK_VERSION.to_owned(), "x".to_owned());
        assert_eq!(parse_values("a", &values).unwrap().max_block_version, 1);

        values.remove(MAX_BLOCK_VERSION);
        assert_eq!(parse_values("a", &values).unwrap().max_block_version, 1);
    }

    /// Compiles the pattern once. A string literal as strategy is compiled for each value.
    fn pattern(pattern: &str) -> impl Strategy<Value = String> + use<> {
        proptest::string::string_regex(pattern).unwrap()
    }

    proptest! {
        #[test]
        fn arbitrary_values_do_not_panic(
            name in pattern(".*"),
            values in proptest::collection::btree_map(
                pattern("role|state|zone|version|http|grpc|logs"), pattern(".*|all|active|http://x|1.1.1.1:1"), 0..8
            ),
        ) {
            let _ = parse_values(&name, &values);
        }
    }
}
