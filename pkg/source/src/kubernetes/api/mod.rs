//! Requests to the API server. The crate `kube` finds the cluster and logs in.

mod client;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::header::{CONTENT_TYPE, RETRY_AFTER};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::objects::{List, Resource};
use crate::KubernetesOptions;
use crate::context::SourceError;
use crate::http::{self, Body, escape, target};

/// Most requests that wait for the head of their response.
const MAX_OPENING: usize = 10;
const MAX_RETRY_AFTER: u64 = 300;
const PAGE_SIZE: &str = "500";

/// An upgraded connection to the API server.
pub type Connection = TokioIo<hyper::upgrade::Upgraded>;

/// A client of an API server.
pub struct Api {
    /// `None` if the next request has to log in.
    client: Mutex<Option<Client>>,
    options: KubernetesOptions,
    url: String,
    /// Empty for all namespaces.
    pub namespace: String,
    /// True before version 1.29, whose kubelets go silent when they rotate a log.
    pub(super) misses_rotations: bool,
    opening: Semaphore,
}

/// The path of a kind of object in a namespace, or in all.
pub fn path(group: &str, namespace: &str, plural: &str) -> String {
    let root = if group.is_empty() { "/api/v1".to_owned() } else { format!("/apis/{group}/v1") };
    if namespace.is_empty() {
        format!("{root}/{plural}")
    } else {
        format!("{root}/namespaces/{}/{plural}", escape(namespace))
    }
}

async fn load(options: &KubernetesOptions) -> Result<Config, SourceError> {
    if let Some(server) = &options.server {
        let file = json!({
            "clusters": [{"name": "c", "cluster": server.cluster}],
            "users": [{"name": "c", "user": server.user}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
            "current-context": "c",
        });

        let invalid =
            |error: &dyn std::fmt::Display| SourceError::permanent(format!("the API server's settings: {error}"));
        let file = serde_json::from_value(file).map_err(|error| invalid(&error))?;
        return choose(file, None).await.map_err(|error| invalid(&error));
    }

    let listed = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty());
    let files: Vec<PathBuf> = match (&options.kubeconfig, listed) {
        (Some(file), _) => vec![file.clone()],
        (None, Some(list)) => std::env::split_paths(&list).collect(),
        (None, None) => vec![std::env::home_dir().unwrap_or_default().join(".kube/config")],
    };

    let names = files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(", ");
    if options.kubeconfig.is_none() && !files.iter().any(|file| file.exists()) {
        return Config::incluster().map_err(|error| {
            SourceError::permanent(format!(
                "no kubeconfig at {names}, and not in a cluster ({error}); --kubeconfig names a file"
            ))
        });
    }

    // The lines after the first quote the file, which holds secrets.
    let invalid = |error: String| {
        SourceError::permanent(format!("the kubeconfig {names}: {}", error.lines().next().unwrap_or_default()))
    };
    let mut merged = Kubeconfig::default();

    for file in files.iter().filter(|file| options.kubeconfig.is_some() || file.exists()) {
        check_aliases(file).map_err(invalid)?;
        merged = Kubeconfig::read_from(file).and_then(|next| merged.merge(next)).map_err(|e| invalid(e.to_string()))?;
    }

    let contexts: Vec<_> = merged.contexts.iter().map(|context| context.name.as_str()).collect();
    let wanted = options.context.as_deref().or(merged.current_context.as_deref()).unwrap_or_default();
    if !contexts.contains(&wanted) {
        return Err(invalid(format!("it has no context {wanted:?}; --context takes: {}", contexts.join(", "))));
    }

    choose(merged, options.context.clone()).await.map_err(invalid)
}

/// The settings of a context, or of the current one.
async fn choose(file: Kubeconfig, context: Option<String>) -> Result<Config, String> {
    const EXPECTED: &str = "`server` must be a URL such as https://HOST:6443";

    let choice = KubeConfigOptions { context, ..KubeConfigOptions::default() };
    let config = Config::from_custom_kubeconfig(file, &choice).await.map_err(|error| match error {
        KubeconfigError::ParseClusterUrl(_) | KubeconfigError::MissingClusterUrl => EXPECTED.to_owned(),
        other => other.to_string(),
    })?;

    match config.cluster_url.scheme_str() {
        Some("http" | "https") => Ok(config),
        _ => Err(EXPECTED.to_owned()),
    }
}

/// Bounds the aliases of a kubeconfig, and leaves its other faults to `kube`. That reads the file
/// itself, so a pipe cannot be checked.
fn check_aliases(file: &Path) -> Result<(), String> {
    if !file.is_file() {
        return Ok(());
    }

    let bytes = std::fs::read(file).unwrap_or_default();
    let text = crate::text_file::decode(&bytes).unwrap_or_default();
    tailwater_yaml::check_aliases(&text).map_err(|error| format!("at {}: {error}", error.position))
}

async fn log_in(config: Config) -> Result<Client, SourceError> {
    let means = match (&config.auth_info.exec, &config.auth_info.auth_provider) {
        (Some(exec), _) => format!(" with the program {:?}", exec.command.as_deref().unwrap_or_default()),
        (_, Some(provider)) => {
            format!(" with the auth-provider {:?} (oidc and oauth need an exec plugin)", provider.name)
        }
        _ => String::new(),
    };

    let failed = |error: String| SourceError::permanent(format!("cannot log in to the cluster{means}: {error}"));
    let client = tokio::task::spawn_blocking(|| client::build(config).map_err(|error| error.to_string())).await;
    client.map_err(|error| error.to_string()).flatten().map_err(failed)
}

impl Api {
    pub(super) fn new(client: Client, options: &KubernetesOptions, url: String, namespace: String) -> Self {
        Self {
            client: Mutex::new(Some(client)),
            options: options.clone(),
            url,
            namespace: if options.all_namespaces { String::new() } else { namespace },
            misses_rotations: false,
            opening: Semaphore::new(MAX_OPENING),
        }
    }

    /// Finds the cluster as kubectl does, and logs in.
    pub fn connect(options: &KubernetesOptions) -> BoxFuture<'_, Result<Self, SourceError>> {
        Box::pin(async move {
            let config = load(options).await?;
            let namespace = options.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
            let url = config.cluster_url.to_string();
            let mut api = Self::new(log_in(config).await?, options, url, namespace);

            match api.get("/version", "", "").await {
                Ok(body) => {
                    let version: serde_json::Value = body.json().await.unwrap_or_default();
                    let minor =
                        version["minor"].as_str().and_then(|minor| minor.trim_end_matches('+').parse::<u32>().ok());
                    api.misses_rotations = minor.is_some_and(|minor| minor < 29);
                }
                Err(failure) if failure.status.is_none() => return Err(failure),
                Err(_) => {}
            }
            Ok(api)
        })
    }

    /// The client, with new credentials if the old ones were refused or have expired.
    async fn client(&self) -> Result<Client, SourceError> {
        let known = self.client.lock().clone();
        let now = k8s_openapi::jiff::Timestamp::now();
        if let Some(client) = known.filter(|client| client.valid_until().is_none_or(|end| end > now)) {
            return Ok(client);
        }

        let config = load(&self.options).await?;
        if config.cluster_url.to_string() != self.url {
            return Err(SourceError::permanent(
                "the current context has moved to another cluster; name one with --context",
            ));
        }

        let client = log_in(config).await?;
        Ok(self.client.lock().insert(client).clone())
    }

    /// Sends a request that needs a `right`, such as `get pods/log`, in a namespace.
    pub(super) async fn get(&self, target: &str, right: &str, namespace: &str) -> Result<Body, SourceError> {
        Ok(Body::new(self.send(Request::get(target), Vec::new(), right, namespace).await?.into_body()))
    }

    /// Sends JSON, if there is any, and returns the JSON of the response. A refusal names `right`.
    pub fn call<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        body: Option<&'a Value>,
        right: &'a str,
    ) -> BoxFuture<'a, Result<Value, SourceError>> {
        Box::pin(async move {
            let mut request = Request::builder().method(method).uri(target);
            if body.is_some() {
                request = request.header(CONTENT_TYPE, "application/json");
            }
            let body = body.map(Value::to_string).unwrap_or_default().into_bytes();
            Body::new(self.send(request, body, right, &self.namespace).await?.into_body()).json().await
        })
    }

    /// Switches a connection to the protocol that the headers ask for.
    pub fn upgrade<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        headers: &'a [(&'a str, &'a str)],
        right: &'a str,
    ) -> BoxFuture<'a, Result<Connection, SourceError>> {
        Box::pin(async move {
            let mut request = Request::builder().method(method).uri(target).header("connection", "Upgrade");
            for (name, value) in headers {
                request = request.header(*name, *value);
            }

            let response = self.send(request, Vec::new(), right, &self.namespace).await?;
            let upgraded = hyper::upgrade::on(response).await;
            upgraded.map(TokioIo::new).map_err(|error| {
                SourceError::temporary(format!("the cluster does not upgrade the connection: {error}"))
            })
        })
    }

    async fn send(
        &self,
        request: hyper::http::request::Builder,
        body: Vec<u8>,
        right: &str,
        namespace: &str,
    ) -> Result<Response<kube::client::Body>, SourceError> {
        let failed = |error: &(dyn std::error::Error + 'static)| {
            let url = tailwater_private::url::hide_secrets(&self.url);
            SourceError::temporary(format!("cannot reach the cluster at {url}: {}", client::describe(error)))
        };
        let _permit = self.opening.acquire().await;

        let request = request.body(body).map_err(|error| failed(&error))?;
        let response = tokio::time::timeout(http::TIMEOUT, client::send(&self.client().await?, request)).await;
        let response = response.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;

        if response.status().is_success() || response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }

        let (head, body) = response.into_parts();
        let message = Body::new(body).message().await;
        let failure = match head.status.as_u16() {
            401 => {
                *self.client.lock() = None;
                SourceError::permanent(format!("the cluster rejected the credentials ({message}); log in again"))
            }
            403 => {
                let scope = if namespace.is_empty() { "-A".to_owned() } else { format!("-n {namespace}") };
                SourceError::permanent(format!("{message}. Check with: kubectl auth can-i {right} {scope}"))
            }
            _ => {
                let seconds = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
                let delay = seconds.map(|seconds| Duration::from_secs(seconds.clamp(1, MAX_RETRY_AFTER)));
                SourceError {
                    delay,
                    ..SourceError::temporary(format!("the cluster returned {}: {message}", head.status))
                }
            }
        };
        Err(failure.with_status(head.status.as_u16()))
    }

    /// All pages of the objects that have the labels and fields.
    pub(super) async fn list<T: Resource>(&self, selector: &str, fields: &str) -> Result<List<T>, SourceError> {
        let mut all = List::<T>::default();
        let right = format!("list {}", T::PLURAL);
        loop {
            let parameters = [
                ("labelSelector", selector),
                ("fieldSelector", fields),
                ("limit", PAGE_SIZE),
                ("continue", &all.metadata.next_page),
            ];

            let target = target(&path("", &self.namespace, T::PLURAL), &parameters);
            let page: List<T> = self.get(&target, &right, &self.namespace).await?.json().await?;
            all.metadata = page.metadata;
            all.items.extend(page.items);
            if all.metadata.next_page.is_empty() {
                return Ok(all);
            }
        }
    }
}
