use super::*;
use crate::LoadedConfig;
use crate::relocation::StoredData;

const BASE: &str = "auth_enabled: false\ncommon: {path_prefix: /srv/logs}\n";

fn load(text: &str) -> LoadedConfig {
    let variables = [("A", "a-1"), ("N", "3"), ("T", "90s"), ("HOST", "minio"), ("ON", "true"), ("KIND", "gcs")];
    let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let mut loader = Loader::default();
    loader.file(text, "test", &environment);
    loader.finish(&environment, |_| StoredData::default()).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn imported(text: &str) -> ImportedConfig {
    import(text, "loki.yaml", None, &Environment::new()).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

#[test]
fn import_keeps_the_meaning_without_warnings() {
    let cases: [(&str, &[&str]); 13] = [
        (
            "ruler: {ring: {x: 1}}\nquerier: {query_timeout: 5m}",
            &["# - ruler.ring\n", "query_timeout: 5m  # from querier.query_timeout"],
        ),
        (
            "storage_config: {aws: {s3: 's3://k:a%2Fb c@host:9000/logs'}}",
            &["url: s3://logs", "secret_access_key: \"a/b c\""],
        ),
        (
            "storage_config: {aws: {bucketnames: b, access_key_id: 007, secret_access_key: 1e3}}",
            &["\"007\"", "\"1e3\""],
        ),
        (
            "storage_config: {aws: {bucketnames: '${A}', access_key_id: '${B:-k}', secret_access_key: '$${A} #'}}",
            &["url: s3://${A}", "access_key_id: ${B:-k}", "\"$${A} #\""],
        ),
        (
            "storage_config: {aws: {bucketnames: b, endpoint: '${HOST}:${N}', insecure: '${ON}', x: 1}}",
            &["insecure: ${ON}"],
        ),
        ("storage_config: {aws: {s3: 's3://${A}:${A}@${HOST}/b'}}", &["depends on variables"]),
        ("storage_config: {azure: {account_name: a, account_key: '${A}', container_name: c}}", &["account_key: ${A}"]),
        (
            "schema_config: {configs: [{from: 2024-01-01, object_store: mine}]}\n\
             storage_config: {named_stores: {gcs: {mine: {bucket_name: b, service_account: \"{\\n}\"}}}}",
            &["  gcs:\n    bucket_name: b"],
        ),
        ("server: {http_listen_port: '${N}'}\nquerier: {engine: {timeout: '${T}'}}", &["port: ${N}", "timeout: ${T}"]),
        (
            "compactor: {retention_enabled: '${ON}'}\nlimits_config: {retention_period: 7d}",
            &["\n  retention_period: 7d"],
        ),
        ("table_manager: {retention_deletes_enabled: true, retention_period: 7d}", &["retention_enabled: true"]),
        ("overrides: {a.b: {max_query_series: '${N}'}, '${A}': {max_line_size: 1MB}}", &["a.b:", "${A}:"]),
        (
            "target: read\nmemberlist: {join_members: [dns+a, '${A}']}\nstorage_config: {gcs: {bucket_name: b}}",
            &["target: querier  # was read", "[dns+a, ${A}]"],
        ),
    ];
    for (text, parts) in cases {
        let text = format!("{BASE}{text}");
        let yaml = imported(&text).yaml;
        let before = load(&text);
        let after = load(&yaml);
        assert!(
            after.warnings.is_empty() && parts.iter().all(|part| yaml.contains(part)),
            "{:?}\n{yaml}",
            after.warnings
        );
        assert_eq!(after.config, before.config, "{yaml}");
    }
}

#[test]
fn settings_without_effect_become_comments() {
    let yaml = imported("limits_config: {retention_period: 7d}\noverrides: {a: {retention_period: 2d}}").yaml;
    assert!(yaml.contains("# retention_period: 7d") && yaml.contains("retention_enabled is false"), "{yaml}");
    let loaded = load(&yaml);
    assert_eq!((loaded.config, loaded.warnings), (Config::default(), Vec::new()));
}

#[test]
fn replication_without_members_is_a_decision() {
    let ImportedConfig { yaml, decisions } = imported("common: {replication_factor: 3}");
    assert!(decisions[0].ends_with("it is left out") && load(&yaml).warnings.is_empty(), "{yaml}");
}

#[test]
fn folders_of_loki_are_a_decision() {
    let text = "common: {path_prefix: /loki}\ningester: {wal: {dir: /wal}}";
    assert!(imported(text).decisions.last().unwrap().starts_with("data_dir, ingester.wal.dir: these folders"));
}

#[test]
fn unusable_store_is_a_decision() {
    let ImportedConfig { yaml, decisions } =
        imported(&format!("{BASE}storage_config: {{swift: {{container_name: c}}}}"));
    assert!(decisions[0].contains("\"swift\" is not supported") && yaml.contains("# DECIDE: loki.yaml:3:"), "{yaml}");
    assert_eq!(load(&yaml).config, load(BASE).config);
    let schema = "schema_config: {configs: [{object_store: '${KIND:-filesystem}'}]}";
    assert!(imported(schema).decisions[0].contains("present values of its variables"));
}

#[test]
fn invalid_files_are_refused() {
    for (text, said) in [
        ("clients: []", "Promtail"),
        ("server: {http_listen_port: x}", "not a number"),
        ("[", "not YAML"),
        ("# a", "no settings"),
    ] {
        let error = import(text, "loki.yaml", None, &Environment::new()).unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }
}
