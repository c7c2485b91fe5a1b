//! The receiver in a cluster: a pod with a capture, and its service.
//!
//! Invariants:
//! * An object is deleted only by the UID that this command has created or looked at. The secret
//!   has a name of its own for each receiver instead.
//! * The pod shows only the hash of the key to its capture, unless the account has no rights on
//!   secrets.
//! * A container that ends is started again, because the volume lasts only as long as the pod.

use std::time::Duration;

use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Value, json};
use tailwater_recorder::handover::{HASH_PREFIX, KEY_HEADER, token_of_key};
use tailwater_source::kubernetes::path;
use tokio::time::sleep;

use crate::cluster::{NAMESPACES, PODS, Resource, SECRETS, SERVICES, if_found, items, metadata, text};
use crate::template::{annotation, security_context};
use crate::tunnel::Tunnel;
use crate::wait::Wait;
use crate::{Cluster, Error, ErrorKind, Quantity, pod};

pub(crate) const NAME: &str = "logtap-receiver";
const OWNER: &str = "logtap.dev/owner";
/// Marks a receiver whose namespace was made for it.
const OWNS_NAMESPACE: &str = "logtap.dev/owns-namespace";
const TOKEN_FLAG: &str = "--fetch-token";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CONTAINER: &str = "receiver";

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
    /// The request of memory, whose limit is twice that. `None` for the default.
    pub memory: Option<Quantity>,
    /// The same for processor time.
    pub cpu: Option<Quantity>,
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

        Ok(Self { owner, image, port, flags, ttl: None, memory: None, cpu: None, key: tailwater_capture::hex(&secret) })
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

    /// The defaults fit on a small node, and leave room for the bursts of a load test.
    fn resources(&self) -> Value {
        let mut resources =
            json!({"requests": {"memory": "128Mi", "cpu": "50m"}, "limits": {"memory": "512Mi", "cpu": "1"}});
        for (name, amount) in [("memory", self.memory), ("cpu", self.cpu)] {
            if let Some(amount) = amount {
                resources["requests"][name] = amount.to_string().into();
                resources["limits"][name] = amount.times(2).to_string().into();
            }
        }
        resources
    }

    fn pod(&self, token: &str, owns_namespace: bool) -> Value {
        let listen = format!(":{}", self.port);
        let mut args = vec!["recv", "--headless", "--listen", &listen, "--dir", "/data"];
        args.extend(self.flags.iter().map(String::as_str));
        args.extend([TOKEN_FLAG, token]);

        let probe = |path, delay, period| {
            let request = json!({"path": path, "port": self.port});
            json!({"httpGet": request, "initialDelaySeconds": delay, "periodSeconds": period, "timeoutSeconds": 5})
        };
        let container = json!({
            "name": CONTAINER,
            "image": self.image,
            "args": args,
            "ports": [{"name": "http", "containerPort": self.port}],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            "livenessProbe": probe("/healthz", 5, 10),
            "readinessProbe": probe("/readyz", 0, 2),
            "resources": self.resources(),
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": security_context(false),
        });

        let mut spec = json!({
            "containers": [container],
            "volumes": [{"name": "data", "emptyDir": {}}],
            "restartPolicy": "Always",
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

pub(crate) fn is_ours(object: &Value) -> bool {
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
        Self::find_in(cluster, cluster.namespace()).await
    }

    pub(crate) async fn find_in(cluster: &Cluster, namespace: &str) -> Result<Option<Self>, Error> {
        let target = format!("{}/{NAME}", path("", namespace, "pods"));
        match if_found(cluster.call("GET", &target, None, "get pods").await)? {
            Some(pod) if !is_ours(&pod) => Err(taken(namespace, "Pod")),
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

    /// The image for forwarders. `None` if logtap has started it, whose image has none.
    pub fn forwarder_image(&self) -> Option<&str> {
        self.owner().map(|_| self.image())
    }

    /// The image that it runs.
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
        let bearer = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).map_err(|_| unusable())?;
        let mut headers = HeaderMap::from_iter([(AUTHORIZATION, bearer)]);

        if let Some(name) = secret_name(token) {
            cluster.renew_limit();
            let secret = cluster.get(SECRETS, &name).await?;
            let key = HeaderValue::from_bytes(text(&secret["data"]["key"]).as_bytes());
            headers.insert(KEY_HEADER, key.map_err(|_| Error::failed(format!("Secret/{name} has no valid key")))?);
        }
        Ok(headers)
    }

    pub(crate) fn port(&self) -> u16 {
        self.flag("--listen").and_then(|address| address.rsplit_once(':')?.1.parse().ok()).unwrap_or(3100)
    }

    /// The address under which pods reach it, for `--target`.
    pub fn address(&self) -> String {
        format!("{NAME}.{}:{}", text(&self.0["metadata"]["namespace"]), self.port())
    }

    fn container_status(&self) -> &Value {
        pod::status_of(&self.0, CONTAINER)
    }

    pub(crate) fn restarts(&self) -> u64 {
        self.container_status()["restartCount"].as_u64().unwrap_or(0)
    }

    pub(crate) fn is_terminating(&self) -> bool {
        pod::is_terminating(&self.0)
    }

    /// Returns true between a crash of its container and the next start.
    pub(crate) fn is_restarting(&self) -> bool {
        self.has_started() && self.end_reason().is_none() && !pod::is_running(self.container_status())
    }

    /// The reason why it has ended, or will never run.
    pub(crate) fn end_reason(&self) -> Option<String> {
        if self.is_terminating() {
            return Some("it is being deleted".to_owned());
        }
        if !self.has_started() {
            return pod::start_failure(self.container_status());
        }
        if !pod::has_ended(&self.0) {
            return None;
        }

        let status = &self.0["status"];
        let of_container = if status["reason"].is_null() { pod::last_end(self.container_status()) } else { None };
        Some(of_container.unwrap_or_else(|| pod::explanation(status)))
    }

    /// The reason why its container does not run at this moment.
    pub(crate) fn not_running_reason(&self) -> Option<String> {
        let status = self.container_status();
        if pod::is_running(status) {
            return None;
        }

        let reason = pod::failure(status).or_else(|| pod::unschedulable_reason(&self.0));
        Some(reason.unwrap_or_else(|| "it is starting".to_owned()))
    }

    /// The reason why its service sends it no lines at this moment.
    pub(crate) fn not_ready_reason(&self) -> Option<String> {
        let is_refusing = self.container_status()["ready"] == false;
        self.not_running_reason().or_else(|| is_refusing.then(|| "it is starting, or cannot write".to_owned()))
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

    /// Waits until `obstacle`, such as [`Self::not_ready_reason`], finds none.
    ///
    /// # Errors
    /// It ends, crashes at its first start, or takes too long.
    pub(crate) async fn wait_while(
        &mut self,
        cluster: &Cluster,
        obstacle: fn(&Self) -> Option<String>,
    ) -> Result<(), Error> {
        let is_new = !self.has_started();
        let mut wait = Wait::begin(cluster);
        let reason = loop {
            if let Some(reason) = self.end_reason() {
                break reason;
            }
            if is_new && let Some(reason) = pod::last_end(self.container_status()) {
                break reason;
            }

            let Some(reason) = obstacle(self) else { return Ok(()) };
            if wait.is_over() {
                break format!("{reason} ({})", cluster.wait_advice());
            }
            wait.pause(&format!("Pod/{NAME} in the namespace {}: {reason}", cluster.namespace())).await?;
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

    /// Returns true if the service of a receiver is there.
    pub(crate) async fn has_service(cluster: &Cluster) -> Result<bool, Error> {
        Ok(if_found(cluster.get(SERVICES, NAME).await)?.is_some_and(|service| is_ours(&service)))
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

fn taken(namespace: &str, kind: &str) -> Error {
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
        Some(_) => return Err(taken(name, "Service")),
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

    let mut pod = spec.pod(&token, lacks_namespace && spec.owner == Owner::Recv);
    let refusal = match create_pod(cluster, &pod).await {
        Err(error) if error.kind == ErrorKind::Refused => error,
        result => return result,
    };

    // The namespace's limit range may have defaults that fit where ours do not.
    if spec.memory.is_none() && spec.cpu.is_none() {
        pod["spec"]["containers"][0]["resources"] = json!({});
        if let Ok(pod) = create_pod(cluster, &pod).await {
            cluster.note(format!("Pod/{NAME} has the resources that its namespace gives it: {refusal}"));
            return Ok(pod);
        }
    }

    let advice = "--receiver-memory and --receiver-cpu set its resources";
    Err(refusal.reworded(|reason| format!("the cluster rejected the receiver: {reason}. {advice}")))
}

async fn create_pod(cluster: &Cluster, pod: &Value) -> Result<Value, Error> {
    loop {
        match cluster.create(PODS, pod).await {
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
