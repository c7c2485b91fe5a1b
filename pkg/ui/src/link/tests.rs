use super::*;

/// Links the first file.
fn link(files: &[(&str, &str)]) -> Result<String, String> {
    let read = |path: &str| {
        let file = files.iter().find(|(name, _)| *name == path);
        file.map(|(_, text)| (*text).to_owned()).ok_or(format!("cannot read {path}"))
    };
    let entry = files[0].0;
    if entry.ends_with(".css") { style_sheet(entry, &read) } else { script(entry, &read) }
}

#[test]
fn modules_run_once_after_their_dependencies() {
    let linked = link(&[
        ("main.js", "import { f } from './x/a.js';\nimport {\n  B,\n  c,\n} from './b.js';\nawait f(B, c);"),
        ("x/a.js", "import { c } from '../b.js';\r\nexport async function* f() {\r\n  yield c;\r\n}\r\n"),
        ("b.js", "export class B {}\nexport const c = 1; // one"),
    ]);
    let expected = "const $module0 = (() => {\nclass B {}\nconst c = 1; // one\nreturn { B, c };\n})();\n\
        const $module1 = (() => {\nconst { c } = $module0;\nasync function* f() {\nyield c;\n}\nreturn { f };\n})();\n\
        {\nconst { f } = $module1;\nconst { B, c } = $module0;\nawait f(B, c);\n}\n";
    assert_eq!(linked.unwrap(), expected);
}

#[test]
fn entries_export_and_import_other_entries() {
    let linked = link(&[("main.js", "export const a = await import('./b.js');")]);
    let expected = "export const { a } = await (async () => {\n\
        const a = await import('./b.js');\nreturn { a };\n})();\n";
    assert_eq!(linked.unwrap(), expected);
}

#[test]
fn comment_lines_are_removed() {
    let text = "// a /* b\n\n/**\nimport x from 'y';\n */\nf();\n  /* c */\n  // d\n";
    assert_eq!(link(&[("main.js", text)]).unwrap(), "{\nf();\n}\n");
}

#[test]
fn code_that_resembles_comments_or_imports_stays() {
    for line in [
        "/** @type {import('./x.js').X} */ (y).z();",
        "/* a */ f(); /* b */",
        "/* a\nb */ f();",
        "f('http://a', 'import(', '`', /`/, `${a ? `b` : '`'}`);",
        "important(x.import(), import.meta.url);",
        "export: 1,",
    ] {
        assert_eq!(link(&[("main.js", line)]).unwrap(), format!("{{\n{line}\n}}\n"));
    }
}

#[test]
fn blanks_go_only_where_they_mean_nothing() {
    for (script, expected) in [
        ("const a = f(b - -1, {\nc: 'x, \\' = \"',\n});\n", "const a=f(b - -1,{c:'x, \\' = \"',});"),
        ("if (a) return\nb ? c : d\n", "if(a)return\nb?c:d\n"),
        ("a = / , '/; // b,\nc = `d = ${e} `;\n", "a=/ , '/; // b,\nc=`d = ${e} `;\n"),
    ] {
        assert_eq!(without_blanks(script), expected);
    }
}

#[test]
fn script_errors_name_file_and_line() {
    for (line, reason) in [
        ("import b from './b.js';", "form of import"),
        ("import * as b from './b.js';", "form of import"),
        ("import { b as c } from './b.js';", "form of import"),
        ("import { b } from 'b.js';", "form of import"),
        ("import './b.js';", "form of import"),
        ("import {", "form of import"),
        ("  import { b } from './b.js';", "form of import"),
        ("f(import('./b.js'));", "form of import"),
        ("export default 1;", "form of export"),
        ("export let x;", "form of export"),
        ("export const { x } = y;", "form of export"),
        ("export { b } from './b.js';", "form of export"),
        ("/** x */ export const x = 1;", "form of export"),
        ("import { c } from './b.js';", "b.js does not export c"),
        ("import { c } from './c.js';", "cannot read c.js"),
        ("import { b } from '../b.js';", "leaves the source folder"),
        ("import { m } from './main.js';", "cycle: main.js -> a.js -> main.js"),
        ("f(import.meta.url);", "only an entry"),
        ("export const x = await f();", "only an entry"),
        ("const x = `a\nb`;", "must not span lines"),
        ("/* open", "no end"),
    ] {
        let text = format!("/*\n */\n{line}\n");
        let files = [("main.js", "import { a } from './a.js';"), ("a.js", &text), ("b.js", "export const b = 1;")];
        let error = link(&files).unwrap_err();
        assert!(error.starts_with("a.js:3: ") && error.contains(reason), "{line}: {error}");
    }
}

#[test]
fn style_sheets_keep_values_and_strings() {
    let linked = link(&[
        ("page.css", "/* all */\n@import \"style/a.css\";\n@import \"style/b.css\";\n"),
        ("style/a.css", "/* it's\n a */\na  b {\n  --dark: ; /* on */\n}"),
        ("style/b.css", "i { content: \"'\\\"/* x */\"; }\n"),
    ]);
    assert_eq!(linked.unwrap(), "a  b {\n--dark: ;\n}\ni { content: \"'\\\"/* x */\"; }\n");
}

#[test]
fn style_errors_name_file_and_line() {
    for line in ["@import url(a.css);", "@import \"a.css\" print;", "@import \"b.css\";", "@import \"page.css\";"] {
        let error = link(&[("page.css", &format!("/*\n*/\n{line}")), ("a.css", "")]).unwrap_err();
        assert!(error.starts_with("page.css:3: "), "{line}: {error}");
    }
}
