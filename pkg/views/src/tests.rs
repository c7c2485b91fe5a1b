//! Changes by several editors and roles, files, and their comparison with a server.

use std::sync::LazyLock;

use tailwater_model::{TenantId, Timestamp};
use tailwater_visibility::Scope;

use super::*;
use crate::plan::Others;

static UNRESTRICTED: LazyLock<UnrestrictedRoles> = LazyLock::new(|| ["admin".to_owned(), "dev".to_owned()].into());

fn editor(role: &str) -> Editor<'static> {
    let tenant = TenantId::parse("shop").unwrap();
    let scope = Scope { tenant, role: Some(role.to_owned()), is_restricted: !UNRESTRICTED.contains(role) };
    Editor { scope, name: Some(role.to_owned()), unrestricted_roles: &UNRESTRICTED }
}

fn named(name: &str) -> SavedView {
    SavedView { name: name.to_owned(), ..SavedView::default() }
}

fn default_of_api(name: &str) -> SavedView {
    SavedView { default_for: "api".to_owned(), ..named(name) }
}

fn filtered(view: &SavedView, filter: &str) -> SavedView {
    SavedView { filter: filter.to_owned(), ..view.clone() }
}

/// The clock stands still, as it may seem to between members.
fn change(all: &mut Collection, role: &str, name: &str, change: &Change) -> Result<Outcome, Error> {
    let before = all.clone();
    let outcome = all.apply(&editor(role), name, change, Timestamp(1));
    assert_eq!(*all != before, outcome == Ok(Outcome::Changed));
    outcome
}

fn set_at(all: &mut Collection, role: &str, name: &str, view: &SavedView) -> Result<SavedView, Error> {
    change(all, role, name, &Change::Set { view: Box::new(view.clone()), takes_default: false })?;
    Ok(all.get(&editor(role), &view.name)?.view)
}

fn set(all: &mut Collection, role: &str, view: &SavedView) -> Result<SavedView, Error> {
    set_at(all, role, &view.name, view)
}

fn names(all: &Collection, role: &str) -> Vec<String> {
    all.list(&editor(role)).into_iter().map(|listed| listed.view.name).collect()
}

fn defaults(all: &Collection, role: &str) -> Vec<String> {
    all.list(&editor(role)).into_iter().filter(|listed| listed.is_default).map(|listed| listed.view.name).collect()
}

#[test]
fn only_an_edit_of_the_present_revision_replaces() {
    let all = &mut Collection::default();
    let first = set(all, "dev", &named("a")).unwrap();
    let second = set(all, "dev", &filtered(&first, "one")).unwrap();

    assert_eq!(set(all, "dev", &filtered(&first, "one")).unwrap(), second);
    assert_eq!(set(all, "admin", &filtered(&first, "two")), Err(Error::Changed("a".into())));
    assert_eq!(set(all, "admin", &named("a")), Err(Error::Exists("a".into())));
    let stale = Change::Delete { revision: first.revision.clone() };
    assert_eq!(change(all, "admin", "a", &stale), Err(Error::Changed("a".into())));

    change(all, "admin", "a", &Change::Delete { revision: second.revision.clone() }).unwrap();
    assert_eq!(set(all, "dev", &second), Err(Error::NotFound("a".into())));
    assert_ne!(set(all, "dev", &named("a")).unwrap().revision, first.revision);
}

#[test]
fn renaming_replaces_no_other_view() {
    let all = &mut Collection::default();
    let view = set(all, "dev", &default_of_api("a")).unwrap();
    set(all, "dev", &named("b")).unwrap();

    assert_eq!(
        set_at(all, "dev", "a", &SavedView { name: "b".into(), ..view.clone() }),
        Err(Error::Exists("b".into()))
    );
    set_at(all, "dev", "a", &SavedView { name: "c".into(), ..view }).unwrap();
    assert_eq!(names(all, "dev"), ["b", "c"]);
}

#[test]
fn restricted_role_has_and_keeps_only_its_own() {
    let all = &mut Collection::default();
    let secret = set(all, "admin", &named("secret")).unwrap();
    let own = set(all, "support", &named("own")).unwrap();

    assert_eq!(set(all, "support", &secret), Err(Error::OtherRole));
    let renamed = SavedView { name: "secret".into(), ..own.clone() };
    assert_eq!(set_at(all, "support", "own", &renamed), Err(Error::OtherRole));
    let deletion = Change::Delete { revision: String::new() };
    assert_eq!(change(all, "support", "secret", &deletion), Err(Error::NotFound("secret".into())));

    set(all, "admin", &filtered(&own, "edited")).unwrap();
    assert_eq!(names(all, "support"), ["own"]);
    assert_eq!(names(all, "dev"), ["own", "secret"]);
    assert!(names(all, "guest").is_empty());
}

#[test]
fn service_has_one_default_per_audience() {
    let all = &mut Collection::default();
    let first = set(all, "admin", &default_of_api("a")).unwrap();
    set(all, "support", &default_of_api("own")).unwrap();
    assert!(matches!(set(all, "dev", &default_of_api("b")), Err(Error::DefaultTaken { .. })));

    change(all, "dev", "b", &Change::Set { view: Box::new(default_of_api("b")), takes_default: true }).unwrap();
    assert_eq!(defaults(all, "admin"), ["b"]);
    assert_eq!(defaults(all, "support"), ["own"]);
    assert!(matches!(set(all, "admin", &filtered(&first, "late")), Err(Error::DefaultTaken { .. })));
}

#[test]
fn full_collection_still_takes_edits() {
    let all = &mut Collection::default();
    let views: Vec<_> = (0..MAX_VIEWS).map(|number| set(all, "dev", &named(&number.to_string())).unwrap()).collect();

    assert_eq!(set(all, "dev", &named("more")), Err(Error::TooMany));
    set(all, "dev", &filtered(&views[0], "edited")).unwrap();
}

#[test]
fn file_keeps_every_text() {
    let long = "a  long text ".repeat(20) + "end";
    for text in
        ["404", "no", "null", "~", "1e3", "a: b # c", "it's \"x\"", "größe ≥ 1", "- a", "a\n b\n", " \t\x1b", &long]
    {
        let view = SavedView {
            fields: vec![TextField { regexp: format!(r"{text} (?P<took>\d+) ") }],
            charts: vec![Chart { title: text.into(), by: Some(String::new()), ..Chart::default() }, Chart::default()],
            search_in: Some(Vec::new()),
            tab: Some(Tab::Patterns),
            ..filtered(&named("404"), text)
        };
        assert_eq!(file::parse(&file::write(vec![view.clone()])), Ok(vec![view]));
    }
    assert_eq!(file::parse(&file::write(Vec::new())), Ok(Vec::new()));
    assert_eq!(file::parse("views: [{name: 404, filter: 1.50}]"), Ok(vec![filtered(&named("404"), "1.50")]));
}

#[test]
fn times_get_one_spelling() {
    let views = file::parse("views: [{name: a, from: '2026-03-01 17:30:00+0530'}]").unwrap();
    assert_eq!(views[0].from, "2026-03-01T12:00:00Z");
}

#[test]
fn mistakes_name_their_key() {
    let large = format!("filter: {}", "a".repeat(MAX_VIEW_BYTES));
    for (keys, problem) in [
        ("colums: [a]", "colums"),
        ("columns: [http.status]", "LogQL writes it http_status"),
        ("filter: '{app=}'", "line 2: view \"a\": filter: "),
        ("since: 1.5h", "since: "),
        ("since: 0m", "since: "),
        ("from: yesterday", "from: "),
        ("from: '2026-03-02T00:00:00Z', to: '2026-03-01T00:00:00Z'", "ends before"),
        ("fields: [{regexp: '(no name)'}]", "fields: "),
        ("fields: [{regexp: '(?P<a>'}]", "fields: "),
        ("charts: [{show: p100, of: a}]", "charts.show: "),
        ("charts: [{show: p99.9}]", "needs a field"),
        ("charts: [{of: a}]", "needs a measure"),
        ("charts: [{top: 0}]", "charts.top: "),
        ("charts: [{}, {}, {}, {}, {}]", "the limit is 4"),
        (&large, "the limit is 16384"),
    ] {
        let error = file::parse(&format!("views:\n- {{name: a, {keys}}}")).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
    for (text, problem) in [("", "views: []"), ("{version: 2, boards: []}", "newer"), ("views: [{name: ..}]", "name: ")]
    {
        assert!(file::parse(text).unwrap_err().to_string().contains(problem), "{text}");
    }
}

fn planned(all: &Collection, wanted: &[SavedView], others: Others) -> Vec<String> {
    let stored = all.list(&editor("dev"));
    let mut lines = Vec::new();
    for step in plan::steps(&stored, wanted, others).unwrap() {
        lines.push(format!("{} {}{}", step.action(), step.name, if step.conflict.is_some() { "!" } else { "" }));
    }
    lines
}

#[test]
fn plan_marks_what_it_would_overwrite() {
    let all = &mut Collection::default();
    let exported = set(all, "dev", &default_of_api("a")).unwrap();

    assert!(planned(all, &[default_of_api("a")], Others::Delete).is_empty());
    assert_eq!(planned(all, &[filtered(&exported, "edited")], Others::Keep), ["update a"]);
    assert_eq!(planned(all, &[named("a")], Others::Keep), ["update a!"]);
    assert_eq!(planned(all, &[default_of_api("b")], Others::Keep), ["create b!"]);
    assert_eq!(planned(all, &[default_of_api("b")], Others::Delete), ["create b", "delete a"]);

    assert!(plan::steps(&[], &[named("a"), named("a")], Others::Keep).is_err());
    assert!(plan::steps(&[], &[default_of_api("a"), default_of_api("b")], Others::Keep).is_err());
}
