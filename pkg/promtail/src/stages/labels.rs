//! The stages that set labels, metadata and the tenant, and `pack`.

use std::collections::HashSet;

use tailwater_agent::pipeline::{Span, TENANT_LABEL};
use tailwater_golang::quote::write_json;
use tailwater_model::Timestamp;
use xxhash_rust::xxh3::xxh3_64;

use super::{BoxedStage, Scope, change};
use crate::config::item::Item;

/// The number of values of a label at which the user is warned.
const MANY_VALUES: usize = 1000;

/// Names with the values that they are taken from.
fn mapping(item: &Item<'_>) -> Option<Vec<(String, String)>> {
    let pairs = item
        .labels()
        .into_iter()
        .map(|(name, source)| if source.is_empty() { (name.clone(), name) } else { (name, source) });
    Some(pairs.collect::<Vec<_>>())
        .filter(|pairs| !pairs.is_empty())
        .or_else(|| item.fail("needs names, such as {level: }"))
}

fn names(item: &Item<'_>) -> Option<Vec<String>> {
    Some(item.texts()).filter(|names| !names.is_empty()).or_else(|| item.fail("needs a list of labels"))
}

pub(super) fn labels(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    type Seen = HashSet<u64, foldhash::fast::RandomState>;
    let mut mapping: Vec<_> =
        mapping(item)?.into_iter().map(|(name, source)| (name, source, Some(Seen::default()))).collect();
    for (name, source, _) in &mapping {
        scope.check_value(&item.get(name), source, "this label is never set");
    }
    scope.labels.extend(mapping.iter().map(|(name, ..)| name.clone()));
    change(move |record, shared| {
        for (name, source, seen) in &mut mapping {
            let Some(value) = record.value_span(source) else { continue };
            record.set_label(name, value);
            if seen.take_if(|seen| seen.insert(xxh3_64(record.text(value))) && seen.len() > MANY_VALUES).is_some() {
                shared.notices.push(format!(
                    "the label {name} has more than 1,000 values, and each is a stream; make it structured_metadata"
                ));
            }
        }
        Some(())
    })
}

pub(super) fn metadata(item: &Item<'_>, _: &mut Scope<'_>) -> Option<BoxedStage> {
    let (mapping, mut taken) = (mapping(item)?, Vec::new());
    change(move |record, shared| {
        for (index, (name, source)) in mapping.iter().enumerate() {
            let value = record.value_span(source).or_else(|| {
                record.label(source)?.clone_into(&mut shared.scratch);
                Some(record.add(&shared.scratch))
            });
            let Some(value) = value else { continue };
            record.set_metadata(name, value);
            taken.extend((record.label(source) == Some(record.text(value))).then_some(index));
        }
        taken.drain(..).for_each(|index| record.set_label(&mapping[index].1, Span::default()));
        Some(())
    })
}

pub(super) fn fixed(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    mapping(item)?;
    let labels: Vec<_> = item.labels().into_iter().filter(|(_, value)| !value.is_empty()).collect();
    scope.labels.extend(labels.iter().map(|(name, _)| name.clone()));
    change(move |record, _| {
        labels.iter().for_each(|(name, value)| record.set_label_text(name, value.as_bytes()));
        Some(())
    })
}

pub(super) fn drop_labels(item: &Item<'_>, _: &mut Scope<'_>) -> Option<BoxedStage> {
    let names = names(item)?;
    change(move |record, _| {
        names.iter().for_each(|name| record.set_label(name, Span::default()));
        Some(())
    })
}

pub(super) fn allow_labels(item: &Item<'_>, _: &mut Scope<'_>) -> Option<BoxedStage> {
    let names = names(item)?;
    change(move |record, shared| {
        let labels = shared.labels(record);
        // The tenant is no label for the user, and must not be lost with the others.
        let others = labels.iter().filter(|(name, _)| *name != TENANT_LABEL && !names.iter().any(|kept| kept == name));
        others.for_each(|(name, _)| record.set_label(name, Span::default()));
        Some(())
    })
}

pub(super) fn tenant(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    let source = scope.source(&item.keys("source label value").get("source"), "the tenant stays");
    let (label, value) = (item.get("label").string(), item.get("value").string());
    if [&source, &label, &value].into_iter().flatten().count() != 1 {
        return item.fail("needs exactly one of source, label and value");
    }
    change(move |record, shared| {
        let found = source.as_ref().and_then(|name| record.value(name)).or_else(|| record.label(label.as_ref()?));
        found
            .or(value.as_deref().map(str::as_bytes))
            .filter(|tenant| !tenant.is_empty())?
            .clone_into(&mut shared.scratch);
        record.set_label_text(TENANT_LABEL, &shared.scratch);
        Some(())
    })
}

pub(super) fn pack(item: &Item<'_>, _: &mut Scope<'_>) -> Option<BoxedStage> {
    let mut names = item.keys("labels ingest_timestamp").get("labels").texts();
    names.sort();
    names.dedup();
    let (takes_now, mut last) = (item.get("ingest_timestamp").flag().unwrap_or(true), Timestamp::MIN);
    change(move |record, shared| {
        let out = &mut shared.scratch;
        b"{".as_slice().clone_into(out);
        for name in &names {
            let Some(value) = record.value(name) else { continue };
            write_json(name.as_bytes(), true, out);
            out.push(b':');
            write_json(value, true, out);
            out.push(b',');
            record.set_label(name, Span::default());
        }
        out.extend_from_slice(b"\"_entry\":");
        write_json(record.line(), true, out);
        out.push(b'}');
        record.line = record.add(out);
        if takes_now {
            last = Timestamp::now().max(Timestamp(last.0 + 1));
            record.time = last;
        }
        Some(())
    })
}
