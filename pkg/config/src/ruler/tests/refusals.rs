//! Settings that turn the ruler off, and never the server.

use proptest::prelude::*;

use super::*;

fn client(keys: &str) -> String {
    format!("ruler: {{remote_write: {{enabled: true, clients: {{a: {{{keys}}}}}}}}}")
}

#[test]
fn refusals_name_position_key_and_remedy() {
    let LoadedConfig { config, warnings, .. } = load_with("ruler:\n  poll_interval: soon\n", &[]);
    let refusal = "c.yaml:2:18: ruler.poll_interval: \"soon\" is not a duration; allowed: a duration such as 500ms, \
                   30s, 1m30s, 721h or 7d";
    assert_eq!(config.ruler.refusal.as_deref(), Some(refusal));
    assert_eq!(warnings, [format!("{refusal}; the ruler is off until this is corrected")]);
}

#[test]
fn key_that_has_swallowed_its_value_is_not_quoted() {
    let LoadedConfig { warnings, .. } = load_with("ruler: {receivers: [{name: b, slack_url:http://chat/hush}]}", &[]);

    let text = warnings.join("\n");
    assert!(text.contains("slack_url…") && !text.contains("hush"), "{text}");
}

#[test]
fn unusable_settings_are_refusals() {
    let of_clients = [
        ("url: 'http://m', sigv4: {region: eu}", "clients.a.sigv4: it is not supported"),
        ("url: 'http://m', oauth2: {client_secret: hush}", "clients.a.oauth2"),
        ("url: 'http://m', azuread: {cloud: x}", "clients.a.azuread"),
        ("url: 'http://m', google_iam: {credentials_file: x}", "clients.a.google_iam"),
        ("url: 'http://m', bearer_token: hush, basic_auth: {username: a}", "only one of basic_auth"),
        ("url: 'http://m', basic_auth: {password: hush, password_file: b}", "password and password_file"),
        ("url: 'http://m', basic_auth: {password: '${UNSET}'}", "does not set UNSET"),
        ("url: 'http://m', tls_config: {cert_file: a}", "cert_file and key_file"),
        ("url: 'http://m', headers: {a b: hush}", "not a header name"),
        ("url: 'http://m', headers: {'Authorization: Bearer hush': x}", "\"Authorization…\" is not a header name"),
        ("url: 'http://m', write_relabel_configs: [{regex: '('}]", "rule 1"),
        ("url: 'ftp://a:hush@m'", "clients.a.url: it is not an address"),
        ("remote_timeout: 1s", "it has no url"),
    ];
    let others = [
        ("ruler: 5", "ruler: found a single value"),
        ("ruler: {remote_write: [a]}", "ruler.remote_write: found a list"),
        ("ruler: {remote_write: {enabled: true}}", "there is no client"),
        ("ruler: {remote_write: {enabled: true, client: {url: 'http://a'}, clients: {a: {url: 'http://a'}}}}", "too"),
        ("ruler: {alertmanager_url: 'alerts:9093'}", "it is not an address"),
        ("ruler: {alertmanager_url: 'http://alerts:port'}", "it is not an address"),
        ("ruler: {alertmanager_url: '${UNSET}'}", "does not set UNSET"),
        ("ruler: {alertmanager_url: 'http://a${UNSET}'}", "does not set UNSET"),
        ("ruler: {alertmanager_url: 'http://a', enable_alertmanager_discovery: true}", "not an SRV name"),
        ("ruler: {enabled_tenants: '${UNSET}'}", "does not set UNSET"),
        ("ruler: {external_labels: [a]}", "allowed: a map"),
        ("ruler: {role: nobody}", "nobody"),
        ("ruler: {role: push}", "may not read"),
        ("ruler: {role: '${UNSET}'}", "does not set UNSET"),
        ("ruler: {role: '${EMPTY}'}", "its variable is empty"),
        ("ruler: {receivers: {name: a}}", "allowed: a list"),
        ("ruler: {receivers: [{name: a}]}", "ruler.receivers[0]: set exactly one"),
        ("ruler: {receivers: [{slack_url_file: a}]}", "no name"),
        ("ruler: {receivers: [{name: a, slack_url: hush}]}", "receivers[0].slack_url: it is not an address"),
        ("ruler: {receivers: [{name: a, slack_url_file: a, repeat: 0}]}", "repeat of 0"),
        ("ruler: {receivers: [{name: a, slack_url_file: a, match: {team: '${UNSET}'}}]}", "does not set UNSET"),
        ("ruler: {receivers: [{name: a, slack_url_file: a}, {name: a, slack_url_file: b}]}", "is taken"),
        ("ruler: {storage: {type: swift}}", "\"swift\" is not supported"),
        ("ruler: {storage: {type: local}}", "set ruler.storage.local.directory"),
        ("ruler_storage: {backend: s3}", "set ruler_storage."),
        ("ruler_storage: {backend: local, local: {directory: '${UNSET}/a'}}", "does not set UNSET"),
        ("limits_config: {ruler_max_rules_per_rule_group: -1}", "limits_config.ruler_max_rules_per_rule_group"),
    ];

    let of_clients = of_clients.map(|(keys, said)| (client(keys), said));
    for (text, said) in of_clients.into_iter().chain(others.map(|(text, said)| (text.to_owned(), said))) {
        let LoadedConfig { config, warnings, .. } = load_with(&text, &[]);
        let refusal = config.ruler.refusal.clone().unwrap_or_else(|| panic!("accepted: {text}"));
        assert!(refusal.starts_with("c.yaml:1:") && refusal.contains(said), "{text}\n{refusal}");
        assert_eq!(warnings.iter().filter(|warning| warning.contains("the ruler is off")).count(), 1, "{warnings:?}");
        assert!(!warnings.concat().contains("hush"), "{warnings:?}");
        assert_eq!(limits(&config, "a").destinations, Arc::default());
    }
}

#[test]
fn invalid_variable_is_a_refusal() {
    let ruler = load_with("", &[("TAILWATER_RULER_RECEIVERS", "[{name: ")]).config.ruler;
    assert!(ruler.refusal.unwrap().starts_with("TAILWATER_RULER_RECEIVERS: ruler.receivers: found a single value"));
}

#[test]
fn refused_override_affects_only_its_tenant() {
    let text = format!(
        "{}\noverrides: {{a: {{ruler_remote_write_config: {{a: {{sigv4: {{region: eu}}}}}}, max_query_series: 3}}}}",
        client("url: 'http://m'")
    );
    let LoadedConfig { config, warnings, .. } = load_with(&text, &[]);
    assert!(warnings[0].ends_with("the ruler is off for the tenant a until this is corrected"), "{warnings:?}");
    assert_eq!(config.ruler.refusal, None);
    assert_eq!(config.overrides.values().next().unwrap().max_query_series, 3);

    let refused = limits(&config, "a");
    assert!(refused.refusal.as_ref().unwrap().contains("overrides.a.ruler_remote_write_config.a.sigv4"));
    assert!(refused.destinations.remote_write.is_empty());
    assert_eq!(limits(&config, "b").destinations.remote_write.len(), 1);
}

#[test]
fn harmless_mistakes_only_warn() {
    for (text, said) in [
        ("ruler: {alertmanger_url: x}", "the nearest known key is \"ruler.alertmanager_url\""),
        ("ruler: {remote_write: {enable: true}}", "the nearest known key is \"ruler.remote_write.enabled\""),
        ("ruler: {receivers: [{name: a, slack_url_file: a, repeats: 1h}]}", "the nearest known key is \"repeat\""),
        ("overrides: {a: {ruler_max_rules_per_group: 1}}", "is \"ruler_max_rules_per_rule_group\""),
        ("ruler: {poll_interval: '${UNSET}'}", "so the default applies"),
        ("ruler: {external_url: grafana.example}", "has no scheme"),
        ("ruler: {remote_write: {clients: {a: {sigv4: {region: eu}}}}}", "while ruler.remote_write.enabled is false"),
    ] {
        let LoadedConfig { config, warnings, .. } = load_with(text, &[]);
        assert!(config.ruler.refusal.is_none() && warnings.len() == 1 && warnings[0].contains(said), "{warnings:?}");
    }
}

#[test]
fn own_role_counts_without_access_control() {
    let text = "auth: {roles: {shop: {rights: [read], select: '{a=\"b\"}'}}}\nruler: {role: shop}";
    assert_eq!(load(&import(text).yaml).ruler.role, "shop");
}

#[test]
fn import_reports_and_keeps_a_refusal() {
    for text in [client("url: 'http://m', sigv4: {region: eu}"), "ruler_storage: {backend: swift}".to_owned()] {
        let imported = import(&text);
        assert!(imported.decisions[0].contains("the ruler is off"), "{:?}", imported.decisions);
        assert!(load_with(&imported.yaml, &[]).config.ruler.refusal.unwrap().contains("not supported"));
    }
}

fn any_value() -> impl Strategy<Value = String> {
    let names = [
        "receivers",
        "remote_write",
        "enabled",
        "client",
        "clients",
        "url",
        "headers",
        "storage",
        "type",
        "backend",
        "s3",
        "local",
        "directory",
        "role",
        "alertmanager_url",
        "alertmanager_client",
        "alert_relabel_configs",
        "replacement",
        "name",
        "a.b",
        "'${UNSET}'",
        "7",
    ];
    let scalars = ["~", "''", "true", "0", "-1", "1e99", "s3", "local", "'http://a'", "'${UNSET}'", "'[${SITE}]'", "é"];

    prop::sample::select(scalars.to_vec()).prop_map(str::to_owned).prop_recursive(5, 40, 5, move |value| {
        let list = prop::collection::vec(value.clone(), 0..3).prop_map(|items| format!("[{}]", items.join(", ")));
        let map = prop::collection::btree_map(prop::sample::select(names.to_vec()), value, 0..5).prop_map(|pairs| {
            let pairs: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}: {value}")).collect();
            format!("{{{}}}", pairs.join(", "))
        });
        prop_oneof![1 => list, 4 => map]
    })
}

proptest! {
    #[test]
    fn no_value_stops_the_start(ruler in any_value(), other in any_value()) {
        let limits = format!("{{ruler_alertmanager_config: {other}, ruler_remote_write_config: {other}, ruler_x: {other}}}");
        let text = format!("ruler: {ruler}\nruler_storage: {other}\nlimits_config: {limits}\noverrides: {{a: {limits}}}");
        let LoadedConfig { mut config, warnings, .. } = load_with(&text, &[]);

        let is_announced = warnings.iter().any(|warning| warning.contains("the ruler is off until"));
        prop_assert_eq!(config.ruler.refusal.is_some(), is_announced);
        config.ruler = RulerConfig::default();
        prop_assert_eq!(config, Config::default());
    }
}

#[test]
fn password_that_reads_as_a_port_is_not_printed() {
    for (address, expected) in [
        ("http://user:123/abc@host/", "http://********@host/"),
        ("http://user:123/a?bc@host/", "http://********"),
        ("http://host:123/abc", "http://host:123/abc"),
        ("http://[::1]:123/a@b", "http://[::1]:123/a@b"),
    ] {
        let alertmanager = load(&format!("ruler: {{alertmanager_url: '{address}'}}")).ruler;
        assert_eq!(crate::ruler::printed(&alertmanager)["ruler.alertmanager_url"], expected);

        let writer = load(&client(&format!("url: '{address}'"))).ruler;
        assert_eq!(crate::ruler::printed(&writer)["ruler.remote_write.clients"]["a"]["url"], expected);
    }
}
