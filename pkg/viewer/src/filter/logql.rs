//! Translation of filters to LogQL. Values enter a query only as quoted strings.

use super::{ALL_LEVELS, Kind, Pattern, Term, levels_of, quote};
use crate::line::{DETECTED_LEVELS, INFO};

const SERVICE_LABELS: [&str; 6] = ["service_name", "app", "service", "job", "container", "namespace"];
/// Both parsers, because one field may be JSON in one service and logfmt in the next.
const PARSERS: &str = "| json | logfmt | drop __error__, __error_details__";

/// Properties of the stored lines that the translation depends on.
#[derive(Clone, Debug)]
pub(crate) struct Schema {
    /// The names of stream labels.
    pub(crate) labels: Vec<String>,
    /// The label that names a service.
    pub(crate) service: String,
}

impl Schema {
    pub(crate) fn new(mut labels: Vec<String>) -> Self {
        labels.retain(|name| !name.starts_with("__"));
        let known = SERVICE_LABELS.into_iter().find(|name| labels.iter().any(|label| label == name));
        let service = known.or(labels.first().map(String::as_str)).unwrap_or(SERVICE_LABELS[0]).to_owned();
        labels.extend(labels.is_empty().then(|| service.clone()));
        Self { labels, service }
    }
}

pub(crate) fn escape_regex(text: &str) -> String {
    text.chars().flat_map(|c| r"\^$.*+?()[]{}|".contains(c).then_some('\\').into_iter().chain([c])).collect()
}

fn matcher(name: &str, op: &str, values: &[String]) -> String {
    match values {
        [only] => format!("{name}{op}{}", quote(only)),
        _ => format!(
            "{name}{}~{}",
            &op[..1],
            quote(&Vec::from_iter(values.iter().map(|value| escape_regex(value))).join("|"))
        ),
    }
}

fn level_stage(levels: u8) -> Option<String> {
    // Info stands for all unknown levels, so with it the stage names what to leave out.
    let has_info = levels >> INFO & 1;
    let named = DETECTED_LEVELS
        .iter()
        .enumerate()
        .filter(|(rank, _)| levels >> rank & 1 != has_info)
        .map(|(_, names)| names.join("|"));
    (levels != ALL_LEVELS).then(|| {
        format!("| detected_level{}~{}", if has_info == 1 { '!' } else { '=' }, quote(&Vec::from_iter(named).join("|")))
    })
}

fn line_stage(Pattern { kind, value, any_case, not }: &Pattern, schema: &Schema) -> Option<String> {
    let sign = if *not { '!' } else { '|' };
    let flags = if *any_case && value.to_lowercase() != value.to_uppercase() { "(?i)" } else { "" };
    let in_labels = |op, joint| {
        Vec::from_iter(
            schema.labels.iter().map(|name| format!("{name}{op}{}", quote(&format!("(?s:.*)(?:{value})(?s:.*)")))),
        )
        .join(joint)
    };
    Some(match kind {
        Kind::Logql => return None,
        Kind::Like => format!("{sign}> {}", quote(value)),
        Kind::Regex => format!("{sign}~ {}", quote(&format!("{flags}{value}"))),
        Kind::Anywhere if *not => format!("!~ {} | {}", quote(value), in_labels("!~", ", ")),
        Kind::Anywhere => {
            let found = quote(&format!("(?P<in_line>{value})"));
            format!(r#"| regexp {found} | in_line!="" or {} | drop in_line"#, in_labels("=~", " or "))
        }
        Kind::Text if !flags.is_empty() => format!("{sign}~ {}", quote(&format!("{flags}{}", escape_regex(value)))),
        Kind::Text | Kind::Id => format!("{sign}= {}", quote(value)),
    })
}

pub(crate) fn to_logql(terms: &[Term], schema: &Schema) -> String {
    let written = terms.iter().find_map(|term| term.value_of(Kind::Logql));
    let (mut matchers, mut stages, mut filters) = (Vec::new(), Vec::new(), Vec::new());
    let (mut is_selective, mut needs_parsers) = (false, false);
    for term in terms {
        match term {
            Term::Levels(_) => {}
            Term::Pattern(pattern) => stages.extend(line_stage(pattern, schema)),
            Term::Field { name, op, values } => {
                let is_label = schema.labels.contains(name);
                needs_parsers |= !is_label;
                if op.contains(['<', '>']) {
                    // LogQL keeps a line whose value is no number, and marks it as an error.
                    filters.push(format!(r#"| {name} {op} {} | __error__="""#, values.join("")));
                } else if is_label && written.is_none() {
                    is_selective |= *op == "=" && !values.iter().any(String::is_empty);
                    matchers.push(matcher(name, op, values));
                } else {
                    filters.push(format!("| {}", matcher(name, op, values)));
                }
            }
        }
    }
    if !is_selective {
        matchers.insert(0, format!(r#"{}=~".+""#, schema.service));
    }
    let mut parts = vec![written.map_or_else(|| format!("{{{}}}", matchers.join(", ")), str::to_owned)];
    parts.extend(
        stages
            .into_iter()
            .chain(level_stage(levels_of(terms)))
            .chain(needs_parsers.then(|| PARSERS.to_owned()))
            .chain(filters),
    );
    parts.join(if written.is_some_and(|query| query.contains('#')) { "\n" } else { " " })
}
