//! Label and field selectors. Only `KEY=VALUE` is understood.

use serde_json::Value;

use super::http::{Request, Status};

/// The namespace and both selectors of a request, as JSON pointers with their wanted values.
pub(super) struct Selector(Vec<(String, String)>);

impl Selector {
    pub(super) fn new(request: &Request) -> Result<Self, Status> {
        let mut wanted = Vec::new();
        if !request.namespace.is_empty() {
            wanted.push(("/metadata/namespace".to_owned(), request.namespace.clone()));
        }

        for (key, value) in requirements(request.param("fieldSelector"))? {
            wanted.push((format!("/{}", key.replace('.', "/")), value.to_owned()));
        }
        for (key, value) in requirements(request.param("labelSelector"))? {
            wanted.push((format!("/metadata/labels/{}", key.replace('/', "~1")), value.to_owned()));
        }
        Ok(Self(wanted))
    }

    pub(super) fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|(pointer, value)| object.pointer(pointer).is_some_and(|found| found == value))
    }
}

fn requirements(selector: Option<&str>) -> Result<Vec<(&str, &str)>, Status> {
    let mut all = Vec::new();
    for part in selector.unwrap_or_default().split_terminator(',') {
        match part.split_once('=') {
            Some((key, value)) if !key.ends_with('!') && !value.contains('=') => all.push((key, value)),
            _ => return Err(Status(400, format!("the fake does not understand {part:?}"))),
        }
    }
    Ok(all)
}
