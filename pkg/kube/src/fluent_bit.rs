//! Fluent Bit as the forwarder: its configuration and its volumes. It reads the files of its own
//! pod only, so two pods of a node do not send the same lines.

use serde_json::{Value, json};

use crate::Target;
use crate::cluster::{items, text};
use crate::template::push;

pub(crate) const PREFIX: &str = "logtap-fb-";
pub(crate) const PROGRAM: &str = "/fluent-bit/bin/fluent-bit";

pub(crate) fn config_map_name(session: &str) -> String {
    format!("{PREFIX}{session}")
}

pub(crate) fn config_map(session: &str, target: &Target) -> Value {
    let host = target.host.trim_matches(['[', ']']);
    let port = target.port;
    let tls = if target.is_tls { "On" } else { "Off" };
    let configuration = format!(
        "\
[SERVICE]
    Flush             1

[INPUT]
    Name              tail
    Path              /var/log/pods/${{LOGTAP_NAMESPACE}}_${{LOGTAP_POD_NAME}}_*/*/*.log
    Exclude_Path      /var/log/pods/*/logtap-forwarder-*/*.log
    multiline.parser  docker, cri
    Read_from_Head    On
    Refresh_Interval  2

[OUTPUT]
    Name              loki
    Match             *
    Host              {host}
    Port              {port}
    tls               {tls}
    Labels            session={session},namespace=${{LOGTAP_NAMESPACE}},pod=${{LOGTAP_POD_NAME}}
    Remove_Keys       time,stream,_p
    Drop_Single_Key   On
    Line_Format       key_value
    Retry_Limit       False
"
    );

    let labels = json!({"app.kubernetes.io/managed-by": "logtap", "logtap.dev/session": session});
    let metadata = json!({"name": config_map_name(session), "labels": labels});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"fluent-bit.conf": configuration}})
}

/// Gives a container its arguments, and a pod the volumes for it.
pub(crate) fn mount(container: &mut Value, spec: &mut Value, session: &str) {
    container["args"] = json!(["-c", "/fluent-bit/etc/fluent-bit.conf"]);

    for (kind, path, mut volume) in [
        ("config", "/fluent-bit/etc", json!({"configMap": {"name": config_map_name(session)}})),
        ("varlog", "/var/log/pods", json!({"hostPath": {"path": "/var/log/pods"}})),
    ] {
        let name = format!("{PREFIX}{kind}");
        let is_taken = items(&spec["volumes"]).iter().any(|volume| volume["name"] == *name);
        volume["name"] = if is_taken { format!("{name}-{session}") } else { name }.into();

        push(&mut container["volumeMounts"], json!({"name": volume["name"], "mountPath": path, "readOnly": true}));
        push(&mut spec["volumes"], volume);
    }
}

/// Returns true if a container of a pod with this `spec` is Fluent Bit.
pub(crate) fn is_in(spec: &Value) -> bool {
    items(&spec["containers"]).iter().any(is_container)
}

pub(crate) fn is_container(container: &Value) -> bool {
    items(&container["volumeMounts"]).iter().any(|mount| text(&mount["name"]).starts_with(PREFIX))
}

/// The names of the config maps of a template or a pod.
pub(crate) fn config_maps(pod: &Value) -> impl Iterator<Item = &str> {
    let names = items(&pod["spec"]["volumes"]).iter().map(|volume| text(&volume["configMap"]["name"]));
    names.filter(|name| name.starts_with(PREFIX))
}
