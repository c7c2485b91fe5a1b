//! Projects of Compose 1 and of the current Compose, which `TAILWATER_TEST_COMPOSE` names.

use tailwater_integration::collector::{Process, Project, wait_for_entries};
use tailwater_integration::docker::{Engine, is_podman, requires};
use tailwater_integration::skip;

use crate::docker::{finish, read_once, sorted, stream};

const FILE: &str = r#"
services:
  api: {image: test, network_mode: none, stop_signal: SIGKILL, command: [sh, -c, "echo api $RELEASE; sleep 999"]}
  db: {image: test, network_mode: none, stop_signal: SIGKILL, command: [sh, -c, "echo db; sleep 999"]}
"#;

const WAITING: &str = "no containers yet, waiting (docker compose up starts them)";

#[derive(Clone, Copy)]
enum Version {
    First,
    Current,
}

/// Starts an engine whose scripts have the command `$COMPOSE`.
async fn start(version: Version) -> Option<Engine> {
    let mut engine = Engine::start().await?;
    let current = std::env::var("TAILWATER_TEST_COMPOSE").unwrap_or_else(|_| "docker compose".to_owned());
    let (command, what, grep) = match version {
        Version::First => ("docker-compose", "docker-compose 1", "grep"),
        Version::Current => (current.as_str(), "docker compose or TAILWATER_TEST_COMPOSE", "grep -v"),
    };
    engine.project = engine.project.clone().env("COMPOSE", command);
    let check = format!("version=$($COMPOSE version --short) && echo $version | {grep} '^1[.]'");
    requires(&engine.project, what, &check).await.then_some(engine)
}

async fn follows_up_recreate_and_scale(version: Version, names: [&str; 2]) {
    let Some(engine) = start(version).await else { return };
    engine.project.write("docker-compose.yml", FILE);
    let mut stream = stream(&engine.project, "");
    stream.wait_for_stderr(WAITING).await;
    engine.sh("RELEASE=old $COMPOSE up -d").await;
    stream.wait_for_stdout("api old").await;
    engine.sh("export RELEASE=new; $COMPOSE up -d; $COMPOSE run -d db sh -c 'echo oneoff; sleep 999'").await;
    engine.sh("RELEASE=new $COMPOSE up -d --no-recreate --scale api=2").await;

    let query = r#"{job="docker", service_name="api", compose_project="project", compose_service="api"} |= "new""#;
    let found = wait_for_entries(&stream.server().await, query, 2).await;
    let mut containers: Vec<_> =
        found.iter().map(|entry| (entry.label("container"), entry.meta("container_number"))).collect();
    containers.sort_unstable();
    assert_eq!(containers, [(names[0], "1"), (names[1], "2")]);
    assert_eq!(sorted(finish(&mut stream, 4).await), ["api new", "api new", "api old", "db"]);

    let replicas = engine.project.spawn(&["stream", "compose:api", "--tail", "1"]);
    replicas.wait_for_stdout("api-2").await;
    replicas.wait_for_stdout("api-1").await;
    let mut with_oneoff = self::stream(&engine.project, "compose:db --oneoff --tail 1");
    assert_eq!(sorted(finish(&mut with_oneoff, 2).await), ["db", "oneoff"]);
}

#[tokio::test]
async fn current_version_up_recreate_and_scale() {
    follows_up_recreate_and_scale(Version::Current, ["project-api-1", "project-api-2"]).await;
}

#[tokio::test]
async fn version_1_up_recreate_and_scale() {
    if is_podman() {
        return skip("compose::version_1_up_recreate_and_scale", "Podman lacks links");
    }
    follows_up_recreate_and_scale(Version::First, ["project_api_1", "project_api_2"]).await;
}

async fn finds_renamed_project_by_its_file(version: Version) {
    let Some(engine) = start(version).await else { return };
    let project = &engine.project;
    project.write("shop/docker-compose.yml", FILE);
    project.write("blog/docker-compose.yml", FILE);
    let mut early = Process::spawn(project.command(&["stream", "-o", "raw"]).current_dir(project.path("shop")));
    early.wait_for_stderr(WAITING).await;
    engine.sh("cd blog; RELEASE=blog $COMPOSE up -d api; cd ../shop; RELEASE=shop $COMPOSE -p other up -d api").await;
    assert_eq!(finish(&mut early, 1).await, ["api shop"]);
    assert_eq!(read_once(project, "-f shop/docker-compose.yml").await, ["api shop"]);
    assert_eq!(read_once(project, "compose --project other").await, ["api shop"]);
}

#[tokio::test]
async fn current_version_project_with_another_name() {
    finds_renamed_project_by_its_file(Version::Current).await;
}

#[tokio::test]
async fn version_1_project_with_another_name() {
    finds_renamed_project_by_its_file(Version::First).await;
}

#[tokio::test]
async fn project_name_is_that_of_compose() {
    let Some(mut engine) = start(Version::Current).await else { return };
    let expect = async |engine: &Engine, name: &str| {
        let config = engine.sh("cd 'My Shop.v2'; mkdir -p src; cd src; $COMPOSE config").await;
        assert_eq!(config.lines().next().unwrap(), format!("name: {name}"));
        let stream =
            Process::spawn(engine.project.command(&["stream"]).current_dir(engine.project.path("My Shop.v2/src")));
        stream.wait_for_stderr(WAITING).await;
        assert!(stream.stderr().lines().any(|line| line.contains(WAITING) && line.contains(name)), "{name}");
    };
    engine.project.write("My Shop.v2/compose.yaml", FILE);
    expect(&engine, "myshopv2").await;
    engine.project.append("My Shop.v2/compose.yaml", "name: from-file\n");
    expect(&engine, "from-file").await;
    engine.project.write("My Shop.v2/.env", "# settings\nCOMPOSE_PROJECT_NAME=\"from-dotenv\"\n");
    expect(&engine, "from-dotenv").await;
    engine.project = engine.project.clone().env("COMPOSE_PROJECT_NAME", "from-environment");
    expect(&engine, "from-environment").await;
}

#[tokio::test]
async fn bad_services_and_files_are_explained() {
    let project = Project::new();
    project.write("compose.yaml", FILE);
    project.write("broken.yaml", "services: [");
    for (args, message) in [
        ("compose:apo", "api, db"),
        ("-s apo", "api, db"),
        ("-f absent.yaml", "absent.yaml"),
        ("-f broken.yaml", "broken.yaml"),
    ] {
        let mut stream = stream(&project, args);
        assert_ne!(stream.exit_code().await, 0);
        assert!(stream.stderr().contains(message));
    }
}
