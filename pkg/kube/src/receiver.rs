//! The receiver in a cluster: a pod with a capture, and its service.
//!
//! Invariant: an object is deleted only by the UID that this command has created or looked at.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cluster::{NAMESPACES, PODS, SERVICES, if_found, items, metadata, text};
use crate::template::{annotation, security_context};
use crate::{Cluster, Error, ErrorKind, Probe, Target, Tunnel};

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
    /// Its image.
    pub image: String,
    /// Its port.
    pub port: u16,
    /// Further flags of `recv`.
    pub flags: Vec<String>,
    /// The time after which the cluster ends it.
    pub ttl: Option<Duration>,
    /// The secret with which its capture is fetched.
    pub token: String,
}

impl ReceiverSpec {
    fn service(&self) -> Value {
        let metadata = metadata(NAME, NAME);
        let spec = json!({"selector": metadata["labels"], "ports": [{"name": "http", "port": self.port, "targetPort": self.port}]});
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
    }

    fn pod(&self, owns_namespace: bool) -> Value {
        let fixed = ["recv", "--headless", "--listen", &format!(":{}", self.port), "--dir", "/data"].map(str::to_owned);
        let probe = |path, delay, period| json!({"httpGet": {"path": path, "port": self.port}, "initialDelaySeconds": delay, "periodSeconds": period});
        let container = json!({
            "name": "receiver",
            "image": self.image,
            "args": ([&fixed[..], &self.flags, &[TOKEN_FLAG.to_owned(), self.token.clone()]].concat()),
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
        self.ttl.into_iter().for_each(|ttl| spec["activeDeadlineSeconds"] = ttl.as_secs().max(1).into());
        let mut metadata = metadata(NAME, NAME);
        metadata["annotations"] = json!({OWNER: if self.owner == Owner::Recv { "recv" } else { "deploy" }});
        if owns_namespace {
            metadata["annotations"][OWNS_NAMESPACE] = "true".into();
        }
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    }

    /// Prints the objects that [`Receiver::create`] would make.
    pub fn show(&self, cluster: &Cluster) {
        cluster.show(&format!("Service/{NAME}"), &Value::Null, &self.service());
        cluster.show(&format!("Pod/{NAME}"), &Value::Null, &self.pod(false));
    }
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
    pub async fn find(cluster: &Cluster) -> Result<Option<Self>, Error> {
        match if_found(cluster.get(PODS, NAME).await)? {
            Some(pod) if !is_ours(&pod) => Err(taken(cluster, "Pod")),
            pod => Ok(pod.map(Self)),
        }
    }

    /// Creates a receiver, and the namespace if that is missing.
    ///
    /// # Errors
    /// A name is taken, or the cluster refuses. Nothing new remains then.
    pub async fn create(cluster: &Cluster, spec: &ReceiverSpec) -> Result<Self, Error> {
        let (name, mut made) = (cluster.namespace(), Vec::new());
        let creation = async {
            // Without the right to read it, it is taken to exist.
            if matches!(cluster.get(NAMESPACES, name).await, Err(Error { kind: ErrorKind::NotFound, .. })) {
                let metadata = json!({"name": name, "labels": {"app.kubernetes.io/managed-by": "logtap"}});
                made.push((
                    NAMESPACES,
                    cluster
                        .create(NAMESPACES, &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
                        .await?,
                ));
                cluster.note(format!("Created the namespace {name}"));
            }
            let pod = spec.pod(!made.is_empty() && spec.owner == Owner::Recv);
            match if_found(cluster.get(SERVICES, NAME).await)? {
                Some(service) if !is_ours(&service) || service["spec"]["ports"][0]["port"] != spec.port => {
                    return Err(taken(cluster, "Service"));
                }
                Some(_) => {}
                None => made.push((SERVICES, cluster.create(SERVICES, &spec.service()).await?)),
            }
            loop {
                match cluster.create(PODS, &pod).await {
                    // A new namespace gets its service account a moment later.
                    Err(error) if error.text.contains("serviceaccount \"default\" not found") => {
                        sleep(POLL_INTERVAL).await
                    }
                    result => return result,
                }
            }
        };
        let result = creation.await;
        // After a conflict, another command has been quicker, and needs these objects.
        if result.as_ref().is_err_and(|error| error.kind != ErrorKind::Conflict) {
            cluster.renew_limit();
            for (resource, object) in made.iter().rev() {
                let removed = cluster
                    .delete(*resource, text(&object["metadata"]["name"]), text(&object["metadata"]["uid"]))
                    .await;
                removed.err().into_iter().for_each(|error| cluster.warn(format!("an object remains: {error}")));
            }
        }
        result.map(Self)
    }

    /// The identity of its pod, and so of its capture.
    pub fn uid(&self) -> &str {
        text(&self.0["metadata"]["uid"])
    }

    /// The command that has started it. `None` if that was logtap.
    pub fn owner(&self) -> Option<Owner> {
        [("deploy", Owner::Deploy), ("recv", Owner::Recv)]
            .into_iter()
            .find(|(name, _)| annotation(&self.0, OWNER) == *name)
            .map(|(_, owner)| owner)
    }

    /// Its image.
    pub fn image(&self) -> &str {
        text(&self.0["spec"]["containers"][0]["image"])
    }

    fn flag(&self, name: &str) -> Option<&str> {
        items(&self.0["spec"]["containers"][0]["args"]).iter().skip_while(|word| *word != name).nth(1)?.as_str()
    }

    /// The secret with which its capture is fetched. `None` if it cannot be.
    pub fn token(&self) -> Option<&str> {
        self.flag(TOKEN_FLAG)
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.flag("--listen").and_then(|address| address.rsplit_once(':')?.1.parse().ok()).unwrap_or(3100)
    }

    /// Its address for `--target`.
    pub fn address(&self, cluster: &Cluster) -> String {
        format!("{NAME}.{}:{}", cluster.namespace(), self.port())
    }

    /// The reason why it has ended, or will never run.
    pub fn end(&self) -> Option<String> {
        let (status, state) = (&self.0["status"], &self.0["status"]["containerStatuses"][0]["state"]);
        let reason = |part: &Value| format!("{} {}", text(&part["reason"]), text(&part["message"])).trim().to_owned();
        match text(&status["phase"]) {
            _ if !self.0["metadata"]["deletionTimestamp"].is_null() => Some("it is being deleted".to_owned()),
            "Failed" | "Succeeded" if status["reason"].is_null() => Some(format!(
                "it has ended with exit code {}; `kubectl logs {NAME}` may say why",
                state["terminated"]["exitCode"]
            )),
            "Failed" | "Succeeded" => Some(reason(status)),
            _ => FATAL_REASONS.contains(&text(&state["waiting"]["reason"])).then(|| reason(&state["waiting"])),
        }
    }

    /// Returns true if its container runs or has run, so that it may have lines.
    pub fn has_started(&self) -> bool {
        !["", "Pending"].contains(&text(&self.0["status"]["phase"]))
    }

    /// Reads its state again.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if it is gone.
    pub async fn refresh(&mut self, cluster: &Cluster) -> Result<(), Error> {
        cluster.renew_limit();
        let pod = Self::find(cluster).await?.filter(|present| present.uid() == self.uid());
        *self = pod.ok_or_else(|| Error::new(ErrorKind::NotFound, format!("Pod/{NAME} has been deleted")))?;
        Ok(())
    }

    /// Waits until it runs.
    ///
    /// # Errors
    /// It does not within a minute, or never will.
    pub async fn started(&mut self, cluster: &Cluster) -> Result<(), Error> {
        let end = Instant::now() + START_TIMEOUT;
        loop {
            let is_late = (Instant::now() >= end).then(|| "it is still pending after 60 s".to_owned());
            match self.end() {
                None if self.has_started() => return Ok(()),
                None if is_late.is_none() => sleep(POLL_INTERVAL).await,
                reason => {
                    let reason = reason.or(is_late).unwrap_or_default();
                    return Err(Error::new(
                        ErrorKind::Failed,
                        format!("Pod/{NAME} in {} does not run: {reason}", cluster.namespace()),
                    ));
                }
            }
            self.refresh(cluster).await?;
        }
    }

    /// Opens a port on this machine that leads to it.
    ///
    /// # Errors
    /// No port can be opened.
    pub async fn tunnel(&self, cluster: &Cluster) -> Result<Tunnel, Error> {
        Tunnel::open(cluster, cluster.namespace(), NAME, self.port()).await
    }

    /// Deletes the pod with its capture, the service, and a namespace that was made for it and has
    /// no other pod.
    ///
    /// # Errors
    /// The cluster refuses, or another pod has taken the name.
    pub async fn delete(&self, cluster: &Cluster) -> Result<(), Error> {
        cluster.renew_limit();
        cluster.delete(PODS, NAME, self.uid()).await?;
        cluster.note(format!("Deleted Pod/{NAME}"));
        Self::delete_service(cluster).await?;
        if !annotation(&self.0, OWNS_NAMESPACE).is_empty() {
            match cluster.list(PODS, "").await {
                Ok(pods) if pods.iter().any(|pod| pod["metadata"]["name"] != NAME) => {
                    cluster.note(format!("The namespace {} stays, since it has other pods", cluster.namespace()));
                }
                _ => drop(
                    cluster
                        .delete(NAMESPACES, cluster.namespace(), "")
                        .await?
                        .then(|| cluster.note(format!("Deleted the namespace {}", cluster.namespace()))),
                ),
            }
        }
        Ok(())
    }

    /// Returns true if there was a service of a receiver.
    ///
    /// # Errors
    /// The cluster refuses.
    pub async fn delete_service(cluster: &Cluster) -> Result<bool, Error> {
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
    Error::new(ErrorKind::Failed, text)
}

/// The metrics of the receiver behind a service, if that is ours and a tunnel is allowed.
pub(crate) async fn metrics(
    cluster: &Cluster,
    (service, namespace): (&str, &str),
    target: &Target,
    probe: &impl Probe,
) -> Option<String> {
    (service == NAME && !target.is_tls).then_some(())?;
    let tunnel = Tunnel::open(cluster, namespace, NAME, target.port).await.ok()?;
    probe.metrics(&format!("http://{}", tunnel.address())).await.ok()
}
