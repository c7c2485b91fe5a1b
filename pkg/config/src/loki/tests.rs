//! These tests only load configurations. No store is contacted.

use std::path::Path;
use std::time::Duration;

use tailwater_model::TenantId;
use tailwater_store::objects::BackendOption;

use crate::{Config, LoadedConfig, PrintMode, Target};

fn load_with(text: &str, environment: &[(&str, &str)]) -> Result<LoadedConfig, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Config::load(Some(file.path()), environment, &[]).map_err(|errors| errors.to_string())
}

fn load(text: &str) -> Config {
    load_with(text, &[]).unwrap().config
}

fn warnings(text: &str) -> String {
    load_with(text, &[]).unwrap().warnings.join("\n")
}

fn with_schema(store: &str, rest: &str) -> String {
    format!(
        "schema_config: {{configs: [{{from: 2019-03-01, object_store: swift}}, {{from: 2022-08-09, object_store: {store}}}]}}\n{rest}"
    )
}

#[test]
fn stores_are_found_in_all_their_sections() {
    for (store, text, url) in [
        ("filesystem", "common: {path_prefix: /p}", "/p/store"),
        ("filesystem", "common: {storage: {filesystem: {chunks_directory: /c, rules_directory: /r}}}", "/c"),
        ("filesystem", "storage_config: {filesystem: {directory: /d}, aws: {bucketnames: b}}", "/d"),
        ("filesystem", "storage_config: {object_store: {filesystem: {dir: /t}}}", "/t"),
        ("aws", "common: {storage: {s3: {bucketnames: 'b, c', s3: null}}}", "s3://b"),
        ("s3", "common: {storage: {s3: {bucketnames: b}}}\nstorage_config: {aws: {bucketnames: c}}", "s3://c"),
        ("s3", "storage_config: {object_store: {storage_prefix: p, s3: {bucket_name: b}}}", "s3://b/p"),
        ("gcs", "storage_config: {object_prefix: p/, gcs: {bucket_name: b}}", "gs://b/p"),
        ("azure", "common: {storage: {azure: {account_name: a, container_name: c}}}", "az://c"),
        ("cold", "storage_config: {named_stores: {aws: {cold: {bucketnames: b}, hot: {bucketnames: c}}}}", "s3://b"),
        ("bos", "storage: {url: /own}", "/own"),
    ] {
        assert_eq!(load(&with_schema(store, text)).storage_url(), url, "{text}");
    }
    assert_eq!(load("storage_config: {gcs: {bucket_name: b}, aws: {insecure: false}}").storage_url(), "gs://b");
}

#[test]
fn s3_urls_and_keys_give_the_same_settings() {
    for (keys, expected) in [
        ("s3: 's3://me:a%2Bb/c@127.0.0.1:9/b'", ["http://127.0.0.1:9", "", "me", "a+b/c"]),
        ("s3: 'https://localhost/b/'", ["https://localhost", "", "", ""]),
        ("s3: 's3://north-1', bucketnames: b", ["", "north-1", "", ""]),
        ("s3: b, endpoint: 'localhost:9', insecure: true, region: r", ["http://localhost:9", "r", "", ""]),
        ("bucketnames: b, endpoint: s3.localhost", ["https://b.s3.localhost", "", "", ""]),
        ("bucketnames: b, endpoint: s3.localhost, s3forcepathstyle: true", ["https://s3.localhost", "", "", ""]),
        ("bucketnames: b, access_key_id: 007, secret_access_key: 12e3", ["", "", "007", "12e3"]),
    ] {
        let storage = load(&format!("storage_config: {{aws: {{{keys}}}}}")).storage;
        let s3 = &storage.s3;
        assert_eq!(storage.url, "s3://b");
        assert_eq!([&s3.endpoint, &s3.region, &s3.access_key_id, s3.secret_access_key.reveal()], expected, "{keys}");
    }
}

#[test]
fn backend_options_are_accepted_and_hidden() {
    for (store, option) in [
        (
            "azure: {connection_string: 'AccountName=a;AccountKey=hush;BlobEndpoint=http://127.0.0.1:9/a'}",
            BackendOption::AzureKey,
        ),
        (
            "aws: {s3: 's3://me:hush@127.0.0.1:9/b', session_token: hush, sse: {type: SSE-KMS, kms_key_id: hush}}",
            BackendOption::S3KmsKeyId,
        ),
    ] {
        let loaded = load_with(&format!("storage_config: {{{store}}}"), &[]).unwrap();
        assert_eq!(loaded.config.storage.backend_options[&option].reveal(), "hush");
        assert!(!format!("{loaded:?}{}", loaded.config.to_yaml(PrintMode::All)).contains("hush"));
    }
}

#[test]
fn unusable_locations_are_errors_with_a_way_out() {
    for (text, wanted) in [
        (with_schema("cassandra", "").as_str(), "\"cassandra\" is not supported"),
        (&with_schema("s3", ""), "set storage_config.aws.bucketnames, or set storage.url"),
        ("common: {storage: {swift: {container_name: c}}}", "--storage-url"),
        ("storage_config: {gcs: {bucket_name: b}, filesystem: {directory: /d}}", "both gcs and filesystem"),
        ("storage_config: {filesystem: {directroy: /d}}", "directroy: unknown key"),
        ("storage_config: {gcs: {bucket_name: <NAME>}}", "not a bucket name"),
        ("storage_config: {aws: {bucketnames: b, endpoint: '<HOST>:<PORT>'}}", "not a service address"),
        ("storage_config: {aws: {s3: 'ftp://me:hush@localhost/b'}}", "not an S3 URL"),
        ("storage_config: {aws: {bucketnames: b, access_key_id: a, secret_access_key: ${KEY}}}", "does not set KEY"),
        ("common: {path_prefix: ${ROOT}/logs}", "does not set ROOT"),
        (&with_schema("${KIND}", ""), "does not set KIND"),
        ("data_dir: ${ROOT}", "does not set ROOT"),
    ] {
        let error = load_with(text, &[]).unwrap_err();
        assert!(error.contains(wanted) && !error.contains("hush"), "{text}: {error}");
    }
}

#[test]
fn all_errors_are_reported_without_their_consequences() {
    let text = "sever: {}\nserver: {log_level: loud, http_tls_config: {key_file: k}}\noverrides: {a: {query_timeout: x}}\n\
                storage: {url: 'ftp://x', s3: {region: r}}\nquerier: {query_timeout: soon}";
    let errors = Config::parse(text, "c").unwrap_err();
    let mut places: Vec<_> = errors.0.iter().map(|error| &error.at[..3]).collect();
    places.sort_unstable();
    assert_eq!(places, ["c:1", "c:2", "c:2", "c:3", "c:4", "c:5"], "{errors}");
}

#[test]
fn variables_fill_values_but_not_comments() {
    let text = "# ${NOTE}\nserver: {http_listen_port: ${PORT:-81}, http_listen_address: ${HOST}}\n\
                cluster:\n  secret: ${SECRET}\nquerier: {resume_secret: 'a${b}'}\nmemberlist: {join_members: ${PEERS}}";
    let LoadedConfig { config, warnings, .. } = load_with(text, &[("SECRET", "a: #b"), ("PEERS", "[x, z]")]).unwrap();
    assert_eq!((config.server.http_listen_address.as_str(), config.server.http_listen_port), ("127.0.0.1", 81));
    assert_eq!([config.cluster.secret.reveal(), config.querier.resume_secret.reveal()], ["a: #b", "a${b}"]);
    assert_eq!(config.memberlist.join_members, ["x:7946", "z:7946"]);
    assert!(warnings.concat().contains("does not set HOST") && !warnings.concat().contains("NOTE"), "{warnings:?}");
}

#[test]
fn values_are_accepted_in_lokis_forms() {
    let members = "[a, 'b:1', dns+c, dnssrvnoa+_gossip._tcp.d.svc, '::1', '[::2]']";
    let memberlist =
        load(&format!("memberlist: {{join_members: {members}, bind_port: 8, cluster_label: ''}}")).memberlist;
    assert_eq!(memberlist.join_members, ["a:8", "b:1", "c:8", "d.svc:8", "[::1]:8", "[::2]:8"]);
    for (names, target) in [("all,table-manager", Target::All), ("write", Target::Ingester), ("Read", Target::Querier)]
    {
        assert_eq!(load(&format!("target: {names}")).target, target);
    }

    assert_eq!(load("server: {log_level: WARNING, http_listen_port: null}"), load("server: {log_level: warn}"));
    assert!(load("common: {path_prefix: /p}\ningester: {wal: {enabled: false}}").ingester.wal.enabled);
}

#[test]
fn hidden_causes_are_named() {
    assert!(load_with("target:\u{a0}all\nserver: {}", &[]).unwrap_err().ends_with("line 1 has a no-break space"));
    assert!(load_with("scrape_configs: []", &[]).unwrap_err().contains("Promtail"));
    assert!(warnings("memberlist: {join_members: [other]}").contains("--http-listen"));
    assert!(!warnings("memberlist: {join_members: [localhost]}").contains("--http-listen"));
}

const RETENTION: &str = "table_manager: {retention_deletes_enabled: true, retention_period: 48h}\n";

#[test]
fn equivalents_take_effect_unless_overridden() {
    assert_eq!(load(RETENTION), load("compactor: {retention_enabled: true}\nlimits_config: {retention_period: 2d}"));
    assert_eq!(load(&RETENTION.replace("true", "false")), Config::default());
    assert!(!load(&format!("{RETENTION}limits_config: {{retention_period: 1d}}")).compactor.retention_enabled);

    let timeout = "limits_config: {query_timeout: 7s}";
    assert_eq!(load("querier: {engine: {timeout: 7s}}"), load(timeout));
    assert_eq!(load(&format!("{timeout}\nquerier: {{query_timeout: 9s}}")), load(timeout));

    let ring = "ingester: {lifecycler: {join_after: 1s, ring: {replication_factor: 2}}}\n";
    assert_eq!(load(&format!("{ring}target: write")).common.replication_factor, 2);
    assert!(warnings(ring).contains("replication is off"));
    assert!(warnings(ring).ends_with("no effect here: ingester.lifecycler.join_after"));
}

#[test]
fn existing_data_keeps_its_place_and_lines() {
    let data = tempfile::tempdir().unwrap();
    let create = |file: &str| {
        std::fs::create_dir_all(data.path().join(Path::new(file).parent().unwrap())).unwrap();
        std::fs::write(data.path().join(file), "").unwrap();
    };

    let text = format!("{RETENTION}data_dir: {}\nstorage_config: {{gcs: {{bucket_name: b}}}}", data.path().display());
    create("wal/1.wal");
    assert_eq!(load(&text).storage_url(), "gs://b", "the log belongs to this configuration");
    create("store/.lock");
    assert_eq!(load_with(&text, &[]).unwrap().relocation.unwrap().wanted.storage_url(), "gs://b");
    for text in [text.replace("gcs", "bos"), text] {
        let config = load(&text);
        assert_eq!(config.storage_folder(), Some(data.path().join("store")));
        assert!(!config.compactor.retention_enabled);
    }
}

#[tokio::test(start_paused = true)]
async fn overrides_file_is_reloaded_unless_invalid() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write =
        |series: &str| std::fs::write(&file, format!("overrides: {{a: {{max_query_series: {series}}}}}")).unwrap();
    let text = format!("runtime_config: {{file: {}}}\noverrides: {{a: {{max_line_size: 5}}}}", file.path().display());
    write("1");

    let limits = load(&text).tenant_limits();
    let tenant = TenantId::parse("a").unwrap();
    assert_eq!(limits.limits(&tenant).max_query_series, 1);

    for series in ["2", "many"] {
        write(series);
        tokio::time::sleep(Duration::from_secs(25)).await;
        let limits = limits.limits(&tenant);
        assert_eq!((limits.max_query_series, limits.max_line_size), (2, 5));
    }

    assert!(load_with(&text, &[]).unwrap_err().contains("overrides.a.max_query_series"));
    drop(file);
    assert!(warnings(&text).contains("cannot be read"));
}
