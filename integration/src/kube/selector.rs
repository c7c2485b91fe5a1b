//! Label and field selectors.

use serde_json::Value;

use super::http::{Request, Status};

const FIELDS: [&str; 5] = ["reason", "metadata.name", "metadata.namespace", "spec.nodeName", "status.phase"];

struct Requirement {
    key: String,
    /// `None` accepts any value.
    values: Option<Vec<String>>,
    negated: bool,
}

impl Requirement {
    fn parse(text: &str) -> Option<Self> {
        let is_word = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
        let word = |text: &str| text.trim().chars().all(is_word).then(|| text.trim().to_owned());
        if let Some(key) = text.strip_prefix('!') {
            return Some(Self { key: word(key)?, values: None, negated: true });
        }
        let (key, rest) = text.split_at(text.find(|c| !is_word(c)).unwrap_or(text.len()));
        let mut operators = ["==", "=", "!=", "in", "notin", ""].into_iter();
        let (operator, rest) = operators.find_map(|each| Some((each, rest.trim().strip_prefix(each)?.trim())))?;
        let values = match operator {
            "" if rest.is_empty() => None,
            "" => return None,
            "in" | "notin" => {
                Some(rest.strip_prefix('(')?.strip_suffix(')')?.split(',').map(word).collect::<Option<_>>()?)
            }
            _ => Some(vec![word(rest)?]),
        };
        (!key.is_empty()).then(|| Self { key: key.to_owned(), values, negated: matches!(operator, "!=" | "notin") })
    }

    fn accepts(&self, value: &Value) -> bool {
        let found = value.is_string() && self.values.as_ref().is_none_or(|all| all.iter().any(|each| value == each));
        found != self.negated
    }
}

fn requirements(selector: Option<&str>) -> Result<Vec<Requirement>, Status> {
    let Some(selector) = selector.filter(|text| !text.is_empty()) else { return Ok(Vec::new()) };
    let mut in_set = false;
    let parts = selector.split(|c| {
        in_set = c == '(' || in_set && c != ')';
        c == ',' && !in_set
    });
    let invalid = |part| Status(400, format!("unable to parse requirement: {part}"));
    parts.map(|part| Requirement::parse(part.trim()).ok_or_else(|| invalid(part))).collect()
}

/// The namespace and both selectors of a request.
pub(super) struct Selector {
    labels: Vec<Requirement>,
    fields: Vec<Requirement>,
}

impl Selector {
    pub(super) fn new(request: &Request) -> Result<Self, Status> {
        let mut fields = requirements(request.param("fieldSelector"))?;
        if let Some(field) = fields.iter().find(|field| !FIELDS.contains(&field.key.as_str())) {
            return Err(Status(400, format!("field label not supported: {}", field.key)));
        }
        if !request.namespace.is_empty() {
            fields.extend(requirements(Some(&format!("metadata.namespace={}", request.namespace)))?);
        }
        Ok(Self { labels: requirements(request.param("labelSelector"))?, fields })
    }

    pub(super) fn matches(&self, pod: &Value) -> bool {
        self.labels.iter().all(|label| label.accepts(&pod["metadata"]["labels"][&label.key]))
            && self.fields.iter().all(|field| field.accepts(field.key.split('.').fold(pod, |value, key| &value[key])))
    }
}
