//! The server and the chart keep the names of all releases. Other tests ensure that the references
//! which are read here match the server.

use serde_json::Value;
use tailwater_integration::binary;
use tailwater_integration::released::{Names, assert_kept};

fn read(path: &str) -> String {
    std::fs::read_to_string(binary::workspace().join(path)).unwrap()
}

/// Returns the cells of the rows of tables that begin with a name.
fn rows(markdown: &str) -> impl Iterator<Item = Vec<&str>> {
    let rows = markdown.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| row.split('|').skip(1).map(str::trim).collect())
}

/// Returns the texts between backticks.
fn names_in(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

#[test]
fn released_routes_are_kept() {
    let reference = read("docs/api.md");
    let table = reference.split("\n## ").find(|section| section.starts_with("Routes")).unwrap();

    let mut routes = Names::new();
    for cells in rows(table) {
        for path in names_in(cells[2]) {
            routes.extend(cells[1].split(", ").map(|method| format!("{path} {method}")));
        }
    }
    assert_kept("routes", &routes);
}

#[test]
fn released_keys_are_kept() {
    let reference = read("docs/configuration.md");
    let keys = rows(&reference).flat_map(|cells| names_in(cells[0])).map(str::to_owned).collect();
    assert_kept("keys", &keys);
}

#[test]
fn released_metrics_are_kept() {
    let reference = read("docs/metrics.md");
    let metrics = rows(&reference).map(|cells| format!("{} {}", cells[0].trim_matches('`'), cells[1])).collect();
    assert_kept("metrics", &metrics);
}

/// Adds the paths of all values below a node of a JSON schema.
fn add_values(schema: &Value, node: &Value, path: &str, values: &mut Names) {
    if let Some(reference) = node["$ref"].as_str() {
        add_values(schema, schema.pointer(reference.trim_start_matches('#')).unwrap(), path, values);
    }
    if let Some(item) = node.get("items") {
        add_values(schema, item, &format!("{path}[]"), values);
    }

    for (name, child) in node["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        add_values(schema, child, &path, values);
        values.insert(path);
    }
}

#[test]
fn released_chart_values_are_kept() {
    let schema: Value = serde_json::from_str(&read("packaging/helm/tailwater/values.schema.json")).unwrap();

    let mut values = Names::new();
    add_values(&schema, &schema, "", &mut values);
    assert_kept("chart-values", &values);
}
