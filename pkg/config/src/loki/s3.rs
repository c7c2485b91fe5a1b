//! Loki's settings for S3: a URL, single keys that override its parts, or the keys of Thanos.

use std::net::IpAddr;

use percent_encoding::percent_decode_str;
use tailwater_store::objects::BackendOption;

use super::store::{Content, Store, is_name};
use super::{is_true, location};

/// The parts of `s3://KEY:SECRET@HOST/BUCKET`. The host is a region or an endpoint.
#[derive(Default)]
struct S3Url<'t> {
    key: String,
    secret: String,
    endpoint: String,
    region: &'t str,
    bucket: &'t str,
}

impl<'t> S3Url<'t> {
    fn parse(text: &'t str) -> Option<Self> {
        let Some((scheme, rest)) = text.split_once("://") else {
            return (!text.contains('@')).then(|| Self { bucket: text, ..Self::default() });
        };

        // Secrets often contain a slash that nobody has escaped.
        let (user, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (key, secret) = user.split_once(':').unwrap_or((user, ""));
        let (host, bucket) = rest.split_once('/').unwrap_or((rest, ""));
        let (endpoint, region) = match scheme {
            "http" | "https" => (format!("{scheme}://{host}"), ""),
            "s3" if host.ends_with(".amazonaws.com") || host.ends_with(":443") => (format!("https://{host}"), ""),
            "s3" if host.contains(['.', ':']) || host == "localhost" => (format!("http://{host}"), ""),
            "s3" => (String::new(), host),
            _ => return None,
        };

        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        Some(Self { key: decode(key), secret: decode(secret), endpoint, region, bucket })
    }
}

/// Applies the settings. Returns `None` after an error.
pub(super) fn apply(store: &mut Store<'_>) -> Option<()> {
    apply_options(store);
    let url_setting = store.get(&["s3"]);
    let url = match url_setting {
        Some(setting) => S3Url::parse(location(setting, store.report)?)
            .or_else(|| store.refuse(setting, "it is not an S3 URL; allowed: s3://KEY:SECRET@REGION_OR_HOST/BUCKET"))?,
        None => S3Url::default(),
    };

    let (buckets, origin) = match (store.get(&["bucketnames", "bucket_name"]), url_setting) {
        (Some(setting), _) => (location(setting, store.report)?, setting),
        (None, Some(setting)) if !url.bucket.is_empty() => (url.bucket, setting),
        _ => return store.missing("s3", if store.is_thanos { "bucket_name" } else { "bucketnames" }),
    };

    let bucket = buckets.split(',').next().unwrap_or_default().trim();
    if bucket != buckets {
        let what = match store.content {
            Content::Blocks => "all blocks go to",
            Content::Rules => "rules are read only from",
        };
        store.report.warn(origin, &format!("{what} the first bucket, {bucket}"));
    }

    let has_bucket = store.set_bucket("s3", bucket, origin);

    let insecure = is_true(store.get(&["insecure"]));
    let mut endpoint = match (store.get(&["endpoint"]), url_setting) {
        (Some(setting), _) => {
            location(setting, store.report).and_then(|text| store.endpoint(text, insecure, setting))?
        }
        (None, Some(setting)) if !url.endpoint.is_empty() => store.endpoint(&url.endpoint, insecure, setting)?,
        _ => String::new(),
    };

    let regions = [store.text(&["region"]), url.region, aws_region(&endpoint).unwrap_or_default()];
    let region = regions.into_iter().find(|region| !region.is_empty()).unwrap_or_default().to_owned();
    if !region.is_empty() && !is_name(&region) {
        return store.refuse(store.get(&["region"]).unwrap_or(origin), &format!("{region:?} is not a region name"));
    }

    let (key, secret) = match (store.text(&["access_key_id"]), store.text(&["secret_access_key"])) {
        ("", "") => (url.key.as_str(), url.secret.as_str()),
        pair => pair,
    };
    let has = |value: &str, own: &str| !value.is_empty() || store.draft.is_set(own);

    if has(key, "storage.s3.access_key_id") != has(secret, "storage.s3.secret_access_key") {
        let lacking = store.get(&[if key.is_empty() { "access_key_id" } else { "secret_access_key" }]);
        let what = "set both access_key_id and secret_access_key, or neither and AWS_* in the environment";
        return store.refuse(lacking.unwrap_or(origin), what);
    }

    has_bucket?;

    let forces_path = is_true(store.get(&["s3forcepathstyle"]));
    let asks_for_host = matches!(store.text(&["bucket_lookup_type"]), "virtual-hosted" | "dns");
    let mut path_style = if forces_path { "true" } else { "" };
    if endpoint == "https://s3.amazonaws.com" {
        // This name redirects to that of the region, which is the default.
        endpoint.clear();
    } else if (asks_for_host || (!store.is_thanos && !forces_path))
        && !["storage.s3.endpoint", "storage.s3.force_path_style"].iter().any(|own| store.draft.is_set(own))
        && let Some(hosted) = virtual_host(&endpoint, bucket)
    {
        endpoint = hosted;
        path_style = "false";
    }

    for (name, value) in [
        ("endpoint", endpoint.as_str()),
        ("allow_http", if endpoint.starts_with("http://") { "true" } else { "" }),
        ("force_path_style", path_style),
        ("region", &region),
        ("access_key_id", key),
        ("secret_access_key", secret),
    ] {
        store.draft.derive(&format!("storage.s3.{name}"), value, origin, store.report);
    }
    Some(())
}

fn apply_options(store: &mut Store<'_>) {
    store.option(BackendOption::S3SessionToken, store.text(&["session_token"]));
    store.option(BackendOption::S3CaFile, store.text(&["http_config.ca_file", "http.tls_ca_path"]));
    if is_true(store.get(&["http_config.insecure_skip_verify", "http.insecure_skip_verify"])) {
        store.option(BackendOption::SkipVerification, "true");
    }

    let encryption = match store.get(&["sse.type"]) {
        Some(kind) if kind.text() == "SSE-KMS" => {
            store.option(BackendOption::S3KmsKeyId, store.text(&["sse.kms_key_id"]));
            "aws:kms"
        }
        Some(kind) if kind.text() == "SSE-S3" => "AES256",
        Some(kind) => return store.report.invalid(kind, "it is not known; allowed: SSE-S3, SSE-KMS"),
        None if is_true(store.get(&["sse_encryption"])) => "AES256",
        None => "",
    };
    store.option(BackendOption::S3Encryption, encryption);
}

/// The region in an endpoint such as `https://s3.eu-west-1.amazonaws.com`.
fn aws_region(endpoint: &str) -> Option<&str> {
    let label = endpoint.strip_suffix(".amazonaws.com")?.rsplit(['.', '/']).next()?;
    Some(label.trim_start_matches("s3-")).filter(|region| region.contains('-'))
}

/// The endpoint with the bucket in its host name. `None` for hosts that hardly have such names:
/// addresses, local names, and services on other ports.
fn virtual_host(endpoint: &str, bucket: &str) -> Option<String> {
    let (scheme, host) = endpoint.split_once("://")?;
    let is_public = host.contains('.') && !host.contains([':', '/']) && host.parse::<IpAddr>().is_err();
    (is_public && !bucket.contains(['.', '_', '/'])).then(|| format!("{scheme}://{bucket}.{host}"))
}
