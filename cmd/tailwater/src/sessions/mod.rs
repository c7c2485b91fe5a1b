//! `tailwater sessions`: starts, watches, lists, extends and stops streaming sessions.

mod lists;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use tailwater_client::{ClientError, HttpClient, HttpResponse};
use tailwater_model::parse::parse_duration;
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::{escape, print_status};

use crate::error::Error;
use crate::flags::{OutputArgs, ServerArgs, TableFormat};

const EXAMPLES: &str = "\
Examples:
  tailwater sessions agents
  tailwater sessions start edge-01 --level error --history 5m --reason INC-4711
  tailwater sessions start '{app=\"shop\"}' --pattern timeout --timeout 20m
  tailwater sessions
  tailwater sessions watch sess_7Qm2xV9aLrT4

A session makes an agent that runs with --on-demand send its lines, for a limited time.
Exit codes: 0 success, 1 failure or missing lines, 2 bad usage.";

/// Stream logs from on-demand agents, and manage their sessions
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
#[command(mut_args(|arg| arg.global(true)))]
#[command(mut_arg("addr", |addr| addr.help("Server URL, with an optional path [default: http://127.0.0.1:3100]")))]
pub(crate) struct SessionsArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the running sessions (the default)
    List {
        /// Include sessions that ended in the last hour
        #[arg(long)]
        all: bool,
        /// Output format
        #[arg(long, short, value_enum, default_value_t)]
        output: TableFormat,
    },
    /// List the agents with their rates
    Agents {
        /// Output format
        #[arg(long, short, value_enum, default_value_t)]
        output: TableFormat,
    },
    /// Start a session and print its lines; Ctrl-C stops it
    Start(Box<StartArgs>),
    /// Print the lines of a running session; Ctrl-C detaches without stopping it
    Watch {
        /// Session ID
        id: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Change when a session expires
    Extend {
        /// Session ID
        id: String,
        /// Time from now until the session expires [default: 5m]
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        timeout: Option<Duration>,
    },
    /// End a session for all its viewers
    Stop {
        /// Session ID
        id: String,
    },
}

#[derive(Args, Debug)]
struct StartArgs {
    /// Name or ID of an agent, or a selector such as '{app="shop"}'
    agent: String,
    /// Only this level and above; a list (error,fatal) selects exactly those levels
    #[arg(long, short, value_name = "LEVEL", value_delimiter = ',')]
    level: Vec<String>,
    /// Only this source (repeatable)
    #[arg(long, value_name = "NAME")]
    source: Vec<String>,
    /// Only lines that contain this text
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pattern: Option<String>,
    /// Only lines that match this regular expression (RE2)
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true)]
    regex: Option<String>,
    /// Session duration [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Start with this much history, up to 15m
    #[arg(long, visible_alias = "since", value_name = "DURATION", value_parser = parse_duration)]
    history: Option<Duration>,
    /// Reason for the session, shown in the session list and the audit log
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Start even if the agent is offline
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    output: OutputArgs,
}

fn seconds(duration: Option<Duration>) -> Option<u64> {
    duration.map(|duration| duration.as_secs_f64().ceil() as u64)
}

impl StartArgs {
    fn body(&self) -> Value {
        let target_field = if self.agent.trim_start().starts_with('{') { "selector" } else { "agent_id" };
        let level = match self.level.as_slice() {
            [] => Value::Null,
            [lowest] => json!(lowest),
            levels => json!(levels),
        };
        let sources = if self.source.is_empty() { None } else { Some(&self.source) };

        json!({
            target_field: self.agent,
            "filters": { "level": level, "sources": sources, "pattern": self.pattern, "regex": self.regex },
            "timeout_seconds": seconds(self.timeout),
            "history_seconds": seconds(self.history),
            "reason": self.reason,
            "wait": self.wait,
        })
    }
}

/// Runs the command.
///
/// # Errors
/// The server refuses the request, or lines are missing.
pub(crate) async fn run(args: SessionsArgs) -> Result<(), Error> {
    let mut api = Api { http: HttpClient::new(Arc::new(args.server.endpoint()?)) };

    match args.action.unwrap_or(Action::List { all: false, output: TableFormat::default() }) {
        Action::List { all, output } => {
            let answer = api.get("/api/v1/stream/sessions", &[("all", &all.to_string())]).await?;
            lists::sessions(&answer, output)
        }
        Action::Agents { output } => {
            let answer = api.get("/api/v1/agents", &[]).await?;
            lists::agents(&answer, output)
        }
        Action::Start(args) => start(&mut api, &args).await,
        Action::Watch { id, output } => watch::run(api.http.endpoint(), &id, &output, stop_on_signal()?).await,
        Action::Extend { id, timeout } => {
            let body = json!({ "session_id": id, "timeout_seconds": seconds(timeout) });
            let session = api.change("extend", &body).await?;
            print_status(&describe(&session));
            Ok(())
        }
        Action::Stop { id } => stop(&mut api, &id).await,
    }
}

/// Starts a session, prints its lines, and stops it however the printing has ended.
async fn start(api: &mut Api, args: &StartArgs) -> Result<(), Error> {
    let interrupted = stop_on_signal()?;

    let session = api.change("start", &args.body()).await?;
    let id = text(&session["id"]);
    print_status(&format!("{}. Others join with: tailwater sessions watch {id}", describe(&session)));

    let watched = watch::run(api.http.endpoint(), &id, &args.output, interrupted).await;
    let stopped = stop(api, &id).await;
    watched.and(stopped)
}

async fn stop(api: &mut Api, id: &str) -> Result<(), Error> {
    let session = api.change("stop", &json!({ "session_id": id })).await?;
    print_status(&describe(&session));
    Ok(())
}

/// A text of the server, safe for a terminal. Empty if the value is none.
fn text(value: &Value) -> String {
    escape::one_line(value.as_str().unwrap_or_default())
}

fn describe(session: &Value) -> String {
    let id = text(&session["id"]);
    let status = text(&session["status"]);
    let end = text(&session["expires_at"]);

    match status.as_str() {
        "active" => format!("{id} runs until {end}"),
        "waiting" => format!("{id} waits for its agent until {end}"),
        _ => format!("{id} is {status}, after {} and {}", lists::lines(session), lists::bytes(&session["bytes"])),
    }
}

/// The error of a request, with the server's sentence in place of its JSON.
fn request_error(error: ClientError) -> Error {
    let ClientError::Refused { status, text: body } = error else { return error.into() };
    let json: Value = serde_json::from_str(&body).unwrap_or_default();
    let sentence = json["error"].as_str().unwrap_or(&body).to_owned();

    match json["code"].as_str() {
        Some("bad_request") => Error::Usage(sentence),
        Some("agent_unknown") => Error::Failed(format!("{sentence}\n  `tailwater sessions agents` lists them")),
        Some("agent_offline") => Error::Failed(format!("{sentence}\n  --wait starts the session anyway")),
        _ => ClientError::Refused { status, text: sentence }.into(),
    }
}

/// The routes of sessions, which take and return JSON.
struct Api {
    http: HttpClient,
}

impl Api {
    fn decode(&self, body: &[u8]) -> Result<Value, Error> {
        serde_json::from_slice(body).map_err(|error| {
            let address = self.http.endpoint().address();
            ClientError::InvalidResponse { address, reason: error.to_string() }.into()
        })
    }

    async fn get(&mut self, path: &str, parameters: &[(&str, &str)]) -> Result<Value, Error> {
        let body = self.http.get(path, parameters).await.map_err(request_error)?;
        self.decode(&body)
    }

    /// Returns the session of the answer.
    async fn change(&mut self, verb: &str, request: &Value) -> Result<Value, Error> {
        let path = format!("/api/v1/stream/{verb}");
        let response = self.http.post(&path, "application/json", request.to_string().into()).await;
        let body = response.and_then(HttpResponse::success_body).map_err(request_error)?;

        Ok(self.decode(&body)?["session"].clone())
    }
}
