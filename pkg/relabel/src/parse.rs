//! Rules from the configuration of a server.

use tailwater_yaml::Yaml;

use crate::{Action, Relabel, Rule, Settings, is_label_name};

impl Relabel {
    /// Reads a list of rules. An empty value has none.
    ///
    /// # Errors
    /// The first problem, with the number of its rule, from 1, and its key.
    pub fn parse(list: &Yaml) -> Result<Self, String> {
        let mut rules = Vec::new();
        for (index, node) in items(list)?.into_iter().enumerate() {
            rules.push(parse_rule(node).map_err(|problem| format!("rule {}: {problem}", index + 1))?);
        }
        Ok(Self(rules))
    }
}

fn parse_rule(map: &Yaml) -> Result<Rule, String> {
    if !matches!(map, Yaml::Map(_)) {
        return Err(format!("write keys with values here, not {}", map.kind()));
    }

    let mut settings = Settings::default();
    for (key, node) in map.pairs() {
        let key = key.value.text().unwrap_or_default();
        set(&mut settings, key, &node.value).map_err(|problem| format!("{key}: {problem}"))?;
    }

    let action = settings.action;
    let target = &settings.target_label;
    if action == Action::HashMod && settings.modulus == 0 {
        return Err("modulus: hashmod needs a number above 0".to_owned());
    }
    if action.needs_target() && target.is_empty() {
        return Err(format!("target_label: {} needs one", action.name()));
    }
    if action.needs_target() && !action.expands_target(target) && !is_label_name(target) {
        return Err(format!("target_label: {target:?} is no name of a label; use letters, digits and _"));
    }

    Rule::new(settings).map_err(|problem| format!("regex: {problem}"))
}

fn set(settings: &mut Settings, key: &str, value: &Yaml) -> Result<(), String> {
    match key {
        "action" | "modulus" if *value == Yaml::Null => {}
        "action" => settings.action = action(&text(value)?)?,
        "modulus" => settings.modulus = text(value)?.parse().map_err(|_| "write a whole number here")?,
        "source_labels" => settings.source_labels = items(value)?.into_iter().map(text).collect::<Result<_, _>>()?,
        "separator" => settings.separator = text(value)?,
        "regex" => settings.regex = text(value)?,
        "replacement" => settings.replacement = text(value)?,
        "target_label" => settings.target_label = text(value)?,
        _ => return Err(format!("unknown key; there are {}", Settings::KEYS.replace(' ', ", "))),
    }
    Ok(())
}

fn action(name: &str) -> Result<Action, String> {
    match Action::ALL.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
        Some((_, action)) => Ok(*action),
        None => Err(format!("{name:?} is none of {}", Action::ALL.map(|(known, _)| known).join(", "))),
    }
}

fn items(value: &Yaml) -> Result<Vec<&Yaml>, String> {
    match value {
        Yaml::Null | Yaml::List(_) => Ok(value.items().iter().map(|node| &node.value).collect()),
        _ => Err(format!("write a list here, not {}", value.kind())),
    }
}

fn text(value: &Yaml) -> Result<String, String> {
    match value {
        Yaml::Null => Ok(String::new()),
        Yaml::Scalar(text) => Ok(text.clone()),
        _ => Err(format!("write a single value here, not {}", value.kind())),
    }
}
