//! Writes YAML: single values, and a whole file without its secrets.

use tailwater_private::url::hide_secrets;
use tailwater_yaml::Yaml;

const SECRET_KEYS: [&str; 10] = [
    "password",
    "bearer_token",
    "credentials",
    "client_secret",
    "key",
    "headers",
    "http_headers",
    "proxy_connect_header",
    "endpoint_params",
    "api_token",
];

/// Keys whose values are URLs, besides those that end in `url`.
const URL_KEYS: [&str; 2] = ["api_server", "host"];

/// The text of a document, with `<secret>` in place of its secrets.
pub(super) fn render(root: &Yaml) -> String {
    let mut out = String::new();
    write_value(root, "", 0, &mut out);
    out
}

/// Appends what follows the colon after `key`, or the dash of an item.
fn write_value(value: &Yaml, key: &str, indent: usize, out: &mut String) {
    match value {
        Yaml::Null => out.push('\n'),
        _ if SECRET_KEYS.contains(&key) => out.push_str(" <secret>\n"),
        Yaml::Scalar(text) if key.ends_with("url") || URL_KEYS.contains(&key) => {
            out.extend([" ", &yaml_text(&hide_secrets(text)), "\n"]);
        }
        Yaml::Scalar(text) => out.extend([" ", &yaml_text(text), "\n"]),
        Yaml::List(items) if items.is_empty() => out.push_str(" []\n"),
        Yaml::Map(pairs) if pairs.is_empty() => out.push_str(" {}\n"),
        Yaml::List(items) => {
            out.push('\n');
            for item in items {
                out.push_str(&format!("{:indent$}-", ""));
                write_value(&item.value, "", indent + 2, out);
            }
        }
        Yaml::Map(pairs) => {
            // The first key of an item stands beside its dash.
            let is_item = out.ends_with('-');
            if !is_item && indent > 0 {
                out.push('\n');
            }

            for (index, (key, node)) in pairs.iter().enumerate() {
                let key = key.value.text().unwrap_or_default();
                let width = if is_item && index == 0 { 1 } else { indent };
                out.push_str(&format!("{:width$}{}:", "", yaml_text(key)));
                write_value(&node.value, key, indent + 2, out);
            }
        }
    }
}

/// A text as a scalar, with quotes if it needs them.
pub(crate) fn yaml_text(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphanumeric() || "/_".contains(c))
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "/_.-=;+@".contains(c));
    if is_plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use tailwater_yaml::Dialect;

    use super::*;

    #[test]
    fn aliases_are_merged_and_secrets_are_hidden() {
        let text = "a: &x {b: 1.0, password: p}\nc:\n- {<<: *x, b: yes, url: 'http://u:p@h/@?k=v'}\n- ~\n";
        let root = tailwater_yaml::parse(text, Dialect::Verbatim).unwrap();

        assert_eq!(
            render(&root.value),
            "a:\n  b: 1.0\n  password: <secret>\nc:\n  - b: yes\n    url: \"http://********@h/@?k=********\"\n    password: <secret>\n  -\n"
        );
    }
}
