//! Parsing and validation of stream labels.

use tailwater_model::{Labels, Limits, selector_text};
use tailwater_wire::labels::{BorrowedPairs, parse_borrowed};

use super::Reason;

/// Label that Loki adds to every stream.
pub(crate) const SERVICE_NAME: &str = "service_name";

/// Value of [`SERVICE_NAME`] if no label provides one.
const UNKNOWN_SERVICE: &str = "unknown_service";

/// Labels of streams that Loki itself generates. These streams get no [`SERVICE_NAME`].
const AGGREGATED: [&str; 2] = ["__aggregated_metric__", "__pattern__"];

/// Labels that clients must not use.
const RESERVED: [&str; 2] = ["__backfill__", "__backfill_shard__"];

/// Parses and validates the labels of a stream, and adds [`SERVICE_NAME`].
///
/// # Errors
/// The reason of the refusal and its error text.
pub(crate) fn stream_labels(text: &[u8], limits: &Limits) -> Result<Labels, (Reason, String)> {
    let mut pairs = parse_borrowed(text).map_err(|error| {
        let hint = tailwater_wire::labels::name_hint(text).map(|hint| format!(". {hint}"));
        (Reason::InvalidLabels, format!("{error}{}", hint.unwrap_or_default()))
    })?;
    pairs.retain(|(_, value)| !value.is_empty());
    if pairs.iter().any(|(name, _)| RESERVED.contains(&name.as_ref())) {
        let text = "streams must not contain the reserved labels __backfill__ or __backfill_shard__; \
                    set the X-Loki-Backfill-Shard header to mark a push as backfill data";
        return Err((Reason::ReservedLabels, text.into()));
    }
    discover_service_name(&mut pairs, limits);
    pairs.sort_by(|a, b| a.0.cmp(&b.0));
    check(&pairs, limits)?;
    Ok(Labels::from_texts(pairs))
}

/// Returns the labels under which a stream is stored, before redaction. `None` if it is refused.
#[must_use]
pub fn stored_labels(text: &[u8], limits: &Limits) -> Option<Labels> {
    stream_labels(text, limits).ok()
}

/// Like [`stored_labels`], but also for a stream that breaks a limit.
pub(crate) fn unchecked_labels(text: &[u8], limits: &Limits) -> Option<Labels> {
    let mut pairs = parse_borrowed(text).ok()?;
    pairs.retain(|(_, value)| !value.is_empty());
    discover_service_name(&mut pairs, limits);
    Some(Labels::from_texts(pairs))
}

/// Reconstructs the labels that [`stream_labels`] returned earlier, independent of the current
/// limits. `service_name` is the value that it added.
///
/// # Errors
/// The text cannot be parsed, so it was never accepted.
pub(crate) fn accepted_labels(text: &[u8], service_name: Option<&str>) -> Result<Labels, tailwater_wire::Error> {
    let mut pairs = parse_borrowed(text)?;
    if let Some(service_name) = service_name {
        pairs.retain(|(name, _)| name.as_ref() != SERVICE_NAME);
        pairs.push((SERVICE_NAME.into(), service_name.into()));
    }
    Ok(Labels::from_texts(pairs))
}

fn discover_service_name(pairs: &mut BorrowedPairs<'_>, limits: &Limits) {
    let has = |label: &str| pairs.iter().any(|(name, _)| name.as_ref() == label);
    if limits.discover_service_name.is_empty() || has(SERVICE_NAME) || AGGREGATED.iter().any(|name| has(name)) {
        return;
    }
    let value_of = |label: &String| pairs.iter().find(|(name, _)| **name == **label).map(|(_, value)| value.clone());
    let name = limits.discover_service_name.iter().find_map(value_of).unwrap_or_else(|| UNKNOWN_SERVICE.into());
    pairs.push((SERVICE_NAME.into(), name));
}

fn check(pairs: &BorrowedPairs<'_>, limits: &Limits) -> Result<(), (Reason, String)> {
    let stream = || selector_text(pairs.iter().map(|(name, value)| (name.as_ref(), value.as_ref())));
    if pairs.is_empty() {
        return Err((Reason::MissingLabels, "error at least one label pair is required per stream".into()));
    }
    // The server adds these two.
    let names = pairs.iter().filter(|(name, _)| ![SERVICE_NAME, "agent_id"].contains(&name.as_ref())).count();
    if names > limits.max_label_names_per_series {
        let text = format!(
            "entry for stream '{}' has {names} label names; limit {}",
            stream(),
            limits.max_label_names_per_series
        );
        return Err((Reason::LabelNames, text));
    }
    let mut last = "";
    for (name, value) in pairs {
        if name.len() > limits.max_label_name_length {
            return Err((Reason::LabelNameTooLong, format!("stream '{}' has label name too long: '{name}'", stream())));
        }
        if value.len() > limits.max_label_value_length {
            return Err((
                Reason::LabelValueTooLong,
                format!("stream '{}' has label value too long: '{value}'", stream()),
            ));
        }
        if name.as_ref() == last {
            let text = format!("stream '{}' has duplicate label name: '{name}'", stream());
            return Err((Reason::DuplicateLabelNames, text));
        }
        last = name;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate_with(text: &str, change: impl FnOnce(&mut Limits)) -> Result<String, (Reason, String)> {
        let mut limits = Limits::default();
        change(&mut limits);
        stream_labels(text.as_bytes(), &limits).map(|labels| labels.to_string())
    }

    fn validate(text: &str) -> Result<String, (Reason, String)> {
        validate_with(text, |_| {})
    }

    #[test]
    fn stream_labels_are_sorted_and_get_service_name() {
        for (text, canonical) in [
            (r#"{z="1",a="2"}"#, r#"{a="2", service_name="unknown_service", z="1"}"#),
            (r#"{job="j", container="c", app="x"}"#, r#"{app="x", container="c", job="j", service_name="x"}"#),
            (r#"{app="",job="j"}"#, r#"{job="j", service_name="j"}"#),
            (r#"{service_name="mine",app="x"}"#, r#"{app="x", service_name="mine"}"#),
            (r#"{service_name="",app="x"}"#, r#"{app="x", service_name="x"}"#),
            (r#"{__aggregated_metric__="m"}"#, r#"{__aggregated_metric__="m"}"#),
            ("{}", r#"{service_name="unknown_service"}"#),
            ("", r#"{service_name="unknown_service"}"#),
        ] {
            assert_eq!(validate(text).as_deref(), Ok(canonical), "{text}");
        }
    }

    #[test]
    fn empty_labels_are_refused_without_service_discovery() {
        let off = |l: &mut Limits| l.discover_service_name.clear();
        assert_eq!(validate_with(r#"{app="x"}"#, off).as_deref(), Ok(r#"{app="x"}"#));
        let refused = (Reason::MissingLabels, "error at least one label pair is required per stream".to_owned());
        assert_eq!(validate_with(r#"{app=""}"#, off), Err(refused));
    }

    #[test]
    fn label_limits_have_lokis_error_texts() {
        let three = |l: &mut Limits| l.max_label_names_per_series = 3;
        assert!(validate_with(r#"{a="1",b="2",c="3"}"#, three).is_ok(), "service_name is not counted");
        assert!(validate_with(r#"{a="1",b="2",c="3",service_name="s"}"#, three).is_ok());
        let text = r#"entry for stream '{a="1", b="2", c="3", d="4", service_name="unknown_service"}' has 4 label names; limit 3"#;
        assert_eq!(validate_with(r#"{a="1",b="2",c="3",d="4"}"#, three), Err((Reason::LabelNames, text.into())));

        let short = |l: &mut Limits| (l.max_label_name_length, l.max_label_value_length) = (12, 15);
        assert!(validate_with(r#"{abcdefghijkl="v"}"#, short).is_ok());
        let text =
            r#"stream '{abcdefghijklm="v", service_name="unknown_service"}' has label name too long: 'abcdefghijklm'"#;
        assert_eq!(validate_with(r#"{abcdefghijklm="v"}"#, short), Err((Reason::LabelNameTooLong, text.into())));
        let text = r#"stream '{a="0123456789abcdef", service_name="unknown_service"}' has label value too long: '0123456789abcdef'"#;
        assert_eq!(validate_with(r#"{a="0123456789abcdef"}"#, short), Err((Reason::LabelValueTooLong, text.into())));
    }

    #[test]
    fn duplicate_label_names_are_refused() {
        let text = r#"stream '{k="1", k="2", service_name="unknown_service"}' has duplicate label name: 'k'"#;
        assert_eq!(validate(r#"{k="1",k="2"}"#), Err((Reason::DuplicateLabelNames, text.into())));
        let text = r#"stream '{name="1", name="2", service_name="1"}' has duplicate label name: 'name'"#;
        assert_eq!(validate(r#"{name="1",name="2"}"#), Err((Reason::DuplicateLabelNames, text.into())));
    }

    #[test]
    fn reserved_and_invalid_labels_are_refused() {
        for text in [r#"{__backfill__="true"}"#, r#"{a="b",__backfill_shard__="1"}"#] {
            let (reason, text) = validate(text).unwrap_err();
            assert_eq!(reason, Reason::ReservedLabels);
            assert!(text.starts_with("streams must not contain the reserved labels __backfill__ or"), "{text}");
        }
        let (reason, text) = validate(r#"{a-b="x"}"#).unwrap_err();
        assert_eq!(reason, Reason::InvalidLabels);
        assert!(text.starts_with("couldn't parse labels: 1:3: parse error: "), "{text}");
        assert_eq!(validate(r#"{"a.b"="x"}"#).unwrap_err().0, Reason::InvalidLabels);
    }
}
