//! The receiver in a cluster: a pod with a capture, and its service.
//!
//! Invariants:
//! * An object is deleted only by the UID that this command has created or looked at. The secret
//!   has a name of its own for each receiver instead.
//! * The pod shows only the hash of the key to its capture, unless the account has no rights on
//!   secrets.

use std::time::Duration;

use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Value, json};
use tailwater_recorder::handover::{HASH_PREFIX, KEY_HEADER, token_of_key};
use tokio::time::{Instant, sleep};

use crate::cluster::{NAMESPACES, PODS, Resource, SECRETS, SERVICES, if_found, items, metadata, text};
use crate::template::{annotation, security_context};
use crate::tunnel::Tunnel;
use crate::{Cluster, Error, ErrorKind};

pub(crate) const NAME: &str = "logtap-receiver";
const OWNER: &str = "logtap.dev/owner";
/// Marks a receiver whose namespace was made for it.
const OWNS_NAMESPACE: &str = "logtap.dev/owns-namespace";
const TOKEN_FLAG: &str = "--fetch-token";
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Reasons of a waiting container that no waiting repairs.
const FATAL_REASONS: [&str; 4] =
    ["ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "CreateContainerConfigError"];

/// The command that ends a receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// `deploy --cleanup`
    Deploy,
    /// The `recv --in-cluster` that has started it.
    Recv,
}

/// The settings of a new receiver.
#[derive(Clone, Debug)]
pub struct ReceiverSpec {
    /// The command that starts it.
    pub owner: Owner,
    /// An image of Tailwater that the cluster can pull.
    pub image: String,
    /// The port of the pod and of the service.
    pub port: u16,
    /// Further flags of `recv`.
    pub flags: Vec<String>,
    /// The time after which the cluster ends it.
    pub ttl: Option<Duration>,
    /// The secret with which its capture is fetched.
    pub key: String,
}

impl ReceiverSpec {
    /// Describes a receiver with a new key and without a time limit.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn new(owner: Owner, image: String, port: u16, flags: Vec<String>) -> Result<Self, Error> {
        let mut secret = [0; 16];
        SystemRandom::new().fill(&mut secret).map_err(|_| Error::failed("the system has no random numbers"))?;

        Ok(Self { owner, image, port, flags, ttl: None, key: tailwater_capture::hex(&secret) })
    }

    fn service(&self) -> Value {
        let metadata = metadata(NAME, NAME);
        let port = json!({"name": "http", "port": self.port, "targetPort": self.port});
        let spec = json!({"selector": metadata["labels"], "ports": [port]});
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
    }

    fn token(&self) -> String {
        token_of_key(self.key.as_bytes())
    }

    fn pod(&self, token: &str, owns_namespace: bool) -> Value {
        let listen = format!(":{}", self.port);
        let mut args = vec!["recv", "--headless", "--listen", &listen, "--dir", "/data"];
        args.extend(self.flags.iter().map(String::as_str));
        args.extend([TOKEN_FLAG, token]);

        let probe = |path, delay, period| {
            let request = json!({"path": path, "port": self.port});
            json!({"httpGet": request, "initialDelaySeconds": delay, "periodSeconds": period})
        };
        let container = json!({
            "name": "receiver",
            "image": self.image,
            "args": args,
            "ports": [{"name": "http", "containerPort": self.port}],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            "livenessProbe": probe("/healthz", 5, 10),
            "readinessProbe": probe("/readyz", 2, 5),
            "securityContext": security_context(false),
        });

        let mut spec = json!({
            "containers": [container],
            "volumes": [{"name": "data", "emptyDir": {}}],
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
        });
        if let Some(ttl) = self.ttl {
            spec["activeDeadlineSeconds"] = ttl.as_secs().max(1).into();
        }

        let mut metadata = metadata(NAME, NAME);
        metadata["annotations"] = json!({OWNER: if self.owner == Owner::Recv { "recv" } else { "deploy" }});
        if owns_namespace {
            metadata["annotations"][OWNS_NAMESPACE] = "true".into();
        }

        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    }

    /// Prints the objects of this receiver, for a dry run.
    pub fn show(&self, cluster: &Cluster) {
        cluster.show(&format!("Service/{NAME}"), &Value::Null, &self.service());
        cluster.show(&format!("Pod/{NAME}"), &Value::Null, &self.pod(&self.token(), false));
        cluster.note("[dry-run] a Secret would hold the key with which the capture is fetched");
    }
}

/// The name of the secret with the key of a token. `None` if the token is no hash.
fn secret_name(token: &str) -> Option<String> {
    token.strip_prefix(HASH_PREFIX).map(|hash| format!("{NAME}-{hash:.16}"))
}

fn is_ours(object: &Value) -> bool {
    object["metadata"]["labels"]["app.kubernetes.io/managed-by"] == "logtap"
}

/// A receiver that exists.
#[derive(Clone, Debug)]
pub struct Receiver(Value);

impl Receiver {
    /// The receiver of the namespace.
    ///
    /// # Errors
    /// Pods cannot be read, or another program's pod has the name.
    pub(crate) async fn find(cluster: &Cluster) -> Result<Option<Self>, Error> {
        match if_found(cluster.get(PODS, NAME).await)? {
            Some(pod) if !is_ours(&pod) => Err(taken(cluster, "Pod")),
            pod => Ok(pod.map(Self)),
        }
    }

    /// Creates a receiver, and the namespace if that is missing.
    ///
    /// # Errors
    /// A name is taken, or the cluster refuses. Nothing new remains then.
    pub(crate) async fn create(cluster: &Cluster, spec: &ReceiverSpec) -> Result<Self, Error> {
        let mut created = Vec::new();
        let result = create_objects(cluster, spec, &mut created).await;

        // After a conflict, another command has been quicker, and needs these objects.
        if result.as_ref().is_err_and(|error| error.kind != ErrorKind::Conflict) {
            cluster.renew_limit();
            for (resource, object) in created.iter().rev() {
                let metadata = &object["metadata"];
                if let Err(error) = cluster.delete(*resource, text(&metadata["name"]), text(&metadata["uid"])).await {
                    cluster.warn(format!("an object remains: {error}"));
                }
            }
        }
        result.map(Self)
    }

    /// The identity of its pod, and so of its capture.
    pub(crate) fn uid(&self) -> &str {
        text(&self.0["metadata"]["uid"])
    }

    /// The command that has started it. `None` if that was logtap.
    pub(crate) fn owner(&self) -> Option<Owner> {
        match annotation(&self.0, OWNER) {
            "deploy" => Some(Owner::Deploy),
            "recv" => Some(Owner::Recv),
            _ => None,
        }
    }

    /// The image that it runs, which taps can use too.
    pub fn image(&self) -> &str {
        text(&self.0["spec"]["containers"][0]["image"])
    }

    fn flag(&self, name: &str) -> Option<&str> {
        items(&self.0["spec"]["containers"][0]["args"]).iter().skip_while(|word| *word != name).nth(1)?.as_str()
    }

    /// The key to its capture, or the hash of that. `None` if the capture cannot be fetched.
    pub(crate) fn token(&self) -> Option<&str> {
        self.flag(TOKEN_FLAG)
    }

    /// The headers with which its capture is fetched.
    ///
    /// # Errors
    /// It hands nothing over, or its secret cannot be read.
    pub(crate) async fn credentials(&self, cluster: &Cluster) -> Result<HeaderMap, Error> {
        let unusable = || Error::failed("the receiver was started by logtap, which cannot hand its capture over");
        let token = self.token().ok_or_else(unusable)?;

        // An image of 0.2.0 takes a hash for the key itself.
        let bearer = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| unusable())?;
        let mut headers = HeaderMap::from_iter([(AUTHORIZATION, bearer)]);

        if let Some(name) = secret_name(token) {
            cluster.renew_limit();
            let secret = cluster.get(SECRETS, &name).await?;
            let key = HeaderValue::from_str(text(&secret["data"]["key"]));
            headers.insert(KEY_HEADER, key.map_err(|_| Error::failed(format!("Secret/{name} has no valid key")))?);
        }
        Ok(headers)
    }

    pub(crate) fn port(&self) -> u16 {
        self.flag("--listen").and_then(|address| address.rsplit_once(':')?.1.parse().ok()).unwrap_or(3100)
    }

    /// The address under which pods reach it, for `--target`.
    pub fn address(&self, cluster: &Cluster) -> String {
        format!("{NAME}.{}:{}", cluster.namespace(), self.port())
    }

    /// The reason why it has ended, or will never run.
    pub(crate) fn end_reason(&self) -> Option<String> {
        if !self.0["metadata"]["deletionTimestamp"].is_null() {
            return Some("it is being deleted".to_owned());
        }

        let status = &self.0["status"];
        let state = &status["containerStatuses"][0]["state"];
        let reason = |part: &Value| format!("{} {}", text(&part["reason"]), text(&part["message"])).trim().to_owned();
        match text(&status["phase"]) {
            "Failed" | "Succeeded" if status["reason"].is_null() => Some(format!(
                "it has ended with exit code {}; `kubectl logs {NAME}` may say why",
                state["terminated"]["exitCode"]
            )),
            "Failed" | "Succeeded" => Some(reason(status)),
            _ => FATAL_REASONS.contains(&text(&state["waiting"]["reason"])).then(|| reason(&state["waiting"])),
        }
    }

    /// Returns true if its container runs or has run, so that it may have lines.
    pub(crate) fn has_started(&self) -> bool {
        !["", "Pending"].contains(&text(&self.0["status"]["phase"]))
    }

    /// Reads its state again.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if it is gone.
    pub(crate) async fn refresh(&mut self, cluster: &Cluster) -> Result<(), Error> {
        cluster.renew_limit();
        let pod = Self::find(cluster).await?.filter(|present| present.uid() == self.uid());
        *self = pod.ok_or_else(|| Error::new(ErrorKind::NotFound, format!("Pod/{NAME} has been deleted")))?;
        Ok(())
    }

    /// Waits until it runs.
    ///
    /// # Errors
    /// It does not within a minute, or never will.
    pub(crate) async fn started(&mut self, cluster: &Cluster) -> Result<(), Error> {
        let deadline = Instant::now() + START_TIMEOUT;
        let reason = loop {
            match self.end_reason() {
                Some(reason) => break reason,
                None if self.has_started() => return Ok(()),
                None if Instant::now() >= deadline => break "it is still pending after 60 s".to_owned(),
                None => sleep(POLL_INTERVAL).await,
            }
            self.refresh(cluster).await?;
        };

        Err(Error::failed(format!("Pod/{NAME} in {} does not run: {reason}", cluster.namespace())))
    }

    /// Opens a port on this machine that leads to it.
    pub(crate) async fn tunnel(&self, cluster: &Cluster) -> Result<Tunnel, Error> {
        Tunnel::open(cluster, cluster.namespace(), NAME, self.port()).await
    }

    /// Deletes the pod with its capture, the service, and a namespace that was made for it and has
    /// no other pod.
    ///
    /// # Errors
    /// The cluster refuses, or another pod has taken the name.
    pub(crate) async fn delete(&self, cluster: &Cluster) -> Result<(), Error> {
        cluster.renew_limit();
        cluster.delete(PODS, NAME, self.uid()).await?;
        cluster.note(format!("Deleted Pod/{NAME}"));

        Self::delete_service(cluster).await?;
        if let Some(name) = self.token().and_then(secret_name) {
            // If this is refused, the cluster deletes the secret along with the service.
            let _refused = cluster.delete(SECRETS, &name, "").await;
        }
        if annotation(&self.0, OWNS_NAMESPACE).is_empty() {
            return Ok(());
        }

        let namespace = cluster.namespace();
        let pods = cluster.list(PODS, "").await.unwrap_or_default();
        if pods.iter().any(|pod| pod["metadata"]["name"] != NAME) {
            cluster.note(format!("The namespace {namespace} stays, since it has other pods"));
        } else if cluster.delete(NAMESPACES, namespace, "").await? {
            cluster.note(format!("Deleted the namespace {namespace}"));
        }
        Ok(())
    }

    /// Returns true if there was a service of a receiver.
    ///
    /// # Errors
    /// The cluster refuses.
    pub(crate) async fn delete_service(cluster: &Cluster) -> Result<bool, Error> {
        let Some(service) = if_found(cluster.get(SERVICES, NAME).await)?.filter(is_ours) else { return Ok(false) };
        cluster.delete(SERVICES, NAME, text(&service["metadata"]["uid"])).await?;
        cluster.note(format!("Deleted Service/{NAME}"));
        Ok(true)
    }
}

fn taken(cluster: &Cluster, kind: &str) -> Error {
    let namespace = cluster.namespace();
    let text = format!(
        "{kind}/{NAME} exists in {namespace} and does not fit; it is left alone. Name another --namespace, or remove it"
    );
    Error::failed(text)
}

/// Returns the pod. `created` gets the objects that were made before it.
async fn create_objects(
    cluster: &Cluster,
    spec: &ReceiverSpec,
    created: &mut Vec<(Resource, Value)>,
) -> Result<Value, Error> {
    let name = cluster.namespace();
    // Without the right to read it, it is taken to exist.
    let lacks_namespace = matches!(cluster.get(NAMESPACES, name).await, Err(Error { kind: ErrorKind::NotFound, .. }));
    if lacks_namespace {
        let metadata = json!({"name": name, "labels": {"app.kubernetes.io/managed-by": "logtap"}});
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        created.push((NAMESPACES, cluster.create(NAMESPACES, &namespace).await?));
        cluster.note(format!("Created the namespace {name}"));
    }

    let service = match if_found(cluster.get(SERVICES, NAME).await)? {
        Some(service) if is_ours(&service) && service["spec"]["ports"][0]["port"] == spec.port => service,
        Some(_) => return Err(taken(cluster, "Service")),
        None => {
            let service = cluster.create(SERVICES, &spec.service()).await?;
            created.push((SERVICES, service.clone()));
            service
        }
    };

    let token = match store_key(cluster, spec, &service).await {
        Ok(secret) => {
            created.push((SECRETS, secret));
            spec.token()
        }
        Err(error) => {
            cluster.warn(format!("those who can read Pod/{NAME} can fetch its lines, since it has no secret: {error}"));
            spec.key.clone()
        }
    };

    let pod = spec.pod(&token, lacks_namespace && spec.owner == Owner::Recv);
    loop {
        match cluster.create(PODS, &pod).await {
            // A new namespace gets its service account a moment later.
            Err(error) if error.text.contains("serviceaccount \"default\" not found") => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// Creates the secret with the key, and proves that this account can read it.
async fn store_key(cluster: &Cluster, spec: &ReceiverSpec, service: &Value) -> Result<Value, Error> {
    let name = secret_name(&spec.token()).unwrap_or_default();
    if_found(cluster.get(SECRETS, &name).await)?;

    let owner = json!({"apiVersion": "v1", "kind": "Service", "name": NAME, "uid": service["metadata"]["uid"]});
    let mut metadata = metadata(&name, NAME);
    metadata["ownerReferences"] = json!([owner]);

    // Its 32 hexadecimal digits are valid base64, so the key is stored and read as it is.
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"key": spec.key}});
    cluster.create(SECRETS, &secret).await
}
