//! The choice of the store of rules.

use super::*;

const FOLDERS: &str = "common: {storage: {filesystem: {chunks_directory: /chunks, rules_directory: /common}}}\n";
const MINIO: &str = "common: {path_prefix: /d, storage: {s3: {bucketnames: chunks, endpoint: 'minio:9000', \
                     insecure: true, access_key_id: me, secret_access_key: '${PASSWORD}', s3forcepathstyle: true}}}\n";
const BOTH: &str = "ruler: {storage: {type: local, local: {directory: /older}}}\n\
                    ruler_storage: {backend: filesystem, filesystem: {dir: /newer}}\n";
const THANOS: &str = "storage_config: {use_thanos_objstore: true}\n";
const LEGACY: &str = "storage_config: {use_thanos_objstore: false}\n";

fn place(storage: &RuleStorage) -> String {
    match storage {
        RuleStorage::Own => "own".to_owned(),
        RuleStorage::Folder(folder) => format!("files in {}", folder.display()),
        RuleStorage::Bucket { url, .. } => url.clone(),
    }
}

#[test]
fn store_is_selected_and_survives_an_import() {
    let cases: [(&[&str], &str); 19] = [
        (&["ruler: {enable_api: true}"], "own"),
        (&["storage_config: {aws: {bucketnames: chunks}}"], "own"),
        (&["common: {storage: {filesystem: {chunks_directory: /chunks}}}"], "own"),
        (&[FOLDERS], "files in /common"),
        (&[FOLDERS, THANOS], "files in /common"),
        (&[FOLDERS, LEGACY, "ruler: {storage: {type: local}, wal: {dir: /wal}}"], "files in /common"),
        (&[FOLDERS, "ruler: {storage: {local: {directory: '/${SITE}'}}}"], "files in /north"),
        (&[FOLDERS, "ruler_storage: {backend: filesystem}"], "/common"),
        (&[BOTH], "/newer"),
        (&[BOTH, THANOS], "/newer"),
        (&[BOTH, LEGACY], "files in /older"),
        (&[MINIO], "s3://chunks"),
        (&[MINIO, THANOS], "own"),
        (&[MINIO, LEGACY, "ruler: {storage: {type: s3, s3: {bucketnames: ruler}}}"], "s3://ruler"),
        (&["common: {storage: {gcs: {bucket_name: b}}}\nstorage_config: {object_prefix: p}"], "gs://b"),
        (&["common: {storage: {azure: {account_name: a, account_key: k, container_name: c}}}"], "az://c"),
        (&["ruler: {storage: {type: s3, s3: {s3: 's3://me:${PASSWORD}@eu-west-1/b'}}}"], "s3://b"),
        (&["ruler_storage: {backend: gcs, gcs: {bucket_name: b}, storage_prefix: p}"], "gs://b/p"),
        (&["ruler_storage: {backend: '${KIND:-local}', local: {directory: /r}, storage_prefix: }"], "files in /r"),
    ];

    for (parts, wanted) in cases {
        let text = parts.concat();
        let config = load(&text);
        assert_eq!(place(&config.ruler.storage), wanted, "{text}");

        let yaml = import(&text).yaml;
        assert_eq!(load(&yaml), config, "{yaml}");
    }
}

#[test]
fn bucket_of_rules_takes_access_from_the_common_store() {
    let config = load(&format!("{MINIO}ruler: {{storage: {{type: s3, s3: {{bucketnames: ruler, region: eu}}}}}}"));
    let RuleStorage::Bucket { options, .. } = &config.ruler.storage else { panic!("{:?}", config.ruler.storage) };
    let bucket = &options.bucket;

    assert_eq!((bucket.endpoint.as_deref(), bucket.region.as_deref()), (Some("http://minio:9000"), Some("eu")));
    assert_eq!(bucket.secret_access_key.as_ref().unwrap().0, "hush");
    assert_eq!((config.storage.url.as_str(), config.storage.s3.region.as_str()), ("s3://chunks", ""));
}

#[test]
fn bucket_of_the_blocks_shares_their_keys() {
    let variables = [("TAILWATER_STORAGE_S3_ACCESS_KEY_ID", "me"), ("TAILWATER_STORAGE_S3_SECRET_ACCESS_KEY", "hush")];
    for (bucket, key) in [("b", Some("me")), ("other", None)] {
        let text = format!(
            "common: {{storage: {{s3: {{bucketnames: b}}}}}}\nruler: {{storage: {{s3: {{bucketnames: {bucket}}}}}}}"
        );
        let RuleStorage::Bucket { options, .. } = load_with(&text, &variables).config.ruler.storage else { panic!() };
        assert_eq!(options.bucket.access_key_id.as_deref(), key);
    }
}

#[test]
fn section_that_is_passed_over_is_reported() {
    let warnings =
        load_with(&format!("{THANOS}ruler: {{storage: {{type: local, local: {{directory: /r}}}}}}"), &[]).warnings;
    assert_eq!(
        warnings[0],
        "c.yaml:2:25: ruler.storage.type: has no effect while storage_config.use_thanos_objstore is true"
    );
}
