//! `tailwater token`: creates, lists and revokes tokens. It works on the file, not on a server.

mod file;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use jiff::tz::TimeZone;
use serde_json::json;
use tailwater_access::{Roles, Tenants, TokenEntry, TokenState};
use tailwater_config::{Config, environment};
use tailwater_model::Timestamp;
use tailwater_model::format::format_time;
use tailwater_model::parse::parse_duration;
use tailwater_terminal::table::{Align, TextTable};
use tailwater_terminal::time::parse_time;
use tailwater_terminal::{escape, print_status};

use self::file::IfMissing;
use crate::error::Error;

const EXAMPLES: &str = "\
Examples:
  tailwater token create grafana --role read --tenant shop --file tokens.yaml
  TOKEN=$(tailwater token create me --role admin --tenant '*' --config tailwater.yaml)
  tailwater token list --file tokens.yaml
  tailwater token revoke grafana --file tokens.yaml

A server requires tokens when auth.tokens_file is set, and reloads the file within seconds of a
change. The built-in roles are push, read, agent, metrics and admin; define others in auth.roles.
Clients send the token as a bearer token (LOKI_BEARER_TOKEN) or as the basic authentication
password.

Exit codes: 0 success, 1 failure, 2 bad usage.";

const COLUMNS: [(&str, Align); 7] = [
    ("ID", Align::Left),
    ("NAME", Align::Left),
    ("ROLE", Align::Left),
    ("TENANTS", Align::Left),
    ("CREATED", Align::Left),
    ("EXPIRES", Align::Left),
    ("STATE", Align::Left),
];

/// Create, list and revoke access tokens
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    action: Action,
    /// Tokens file [default: auth.tokens_file from --config]
    #[arg(long, global = true, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Server configuration file, which sets the tokens file and defines the roles
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add a token to the file, and print it once
    #[command(after_help = EXAMPLES)]
    Create(CreateArgs),
    /// List the tokens in the file
    List {
        /// Output format
        #[arg(long, short, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Revoke tokens; their entries are kept for auditing
    Revoke {
        /// Token IDs or unique token names
        #[arg(required = true, value_name = "ID")]
        tokens: Vec<String>,
    },
}

#[derive(Args, Debug)]
struct CreateArgs {
    /// Name of the token holder, shown in lists and audit records
    name: String,
    /// push, read, agent, metrics, admin, or a role defined in auth.roles
    #[arg(long)]
    role: String,
    /// Tenant that the token can access, or '*' for all (repeatable) [default: the tenant of
    /// requests that name none, fake; all tenants for the metrics role]
    #[arg(long, value_name = "TENANT", value_delimiter = ',')]
    tenant: Vec<String>,
    /// Expiry: a duration, a date, or never
    #[arg(long, value_name = "WHEN", default_value = "365d")]
    expires: String,
    /// Bind the token to this agent ID, taking the ID over from any other token
    #[arg(long, value_name = "ID", value_parser = crate::agent::parse_agent_id)]
    agent: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Output {
    /// Aligned columns
    Table,
    /// One JSON document
    Json,
}

/// Runs the command.
///
/// # Errors
/// An argument is invalid, or the file cannot be read or written.
pub(crate) fn run(args: TokenArgs) -> Result<(), Error> {
    let loaded = Config::load_for_storage(args.config.as_deref(), environment(), &[]);
    let config = loaded.map_err(|error| Error::Usage(error.to_string()))?.config;

    let path = args.file.unwrap_or_else(|| config.auth.tokens_file.clone());
    if path.as_os_str().is_empty() {
        return Err(Error::Usage(
            "no tokens file specified; pass --file FILE, or a --config with auth.tokens_file".to_owned(),
        ));
    }

    let now = Timestamp::now();
    match args.action {
        Action::Create(create) => {
            let tenants = create.tenants(&config)?;
            let expires = parse_expiry(&create.expires, now)?;
            let roles = config.roles().map_err(|error| Error::Usage(error.to_string()))?;
            check_role(&create.role, &roles, args.config.is_some())?;

            let (token, entry) = file::change(&path, IfMissing::Create, |list| {
                let created = list.create(&create.name, &create.role, tenants, now, expires);
                let (token, entry) = created.map_err(|error| Error::Usage(error.to_string()))?;
                entry.agent.clone_from(&create.agent);
                Ok((token, entry.clone()))
            })?;

            writeln!(io::stdout(), "{token}")?;
            print_status(&format!("This is shown once. {}.", describe(&entry)));
            print_status(&format!("It works on servers that read {}", std::path::absolute(&path)?.display()));
        }
        Action::List { output } => list(file::read(&path)?.list.entries(), output, now)?,
        Action::Revoke { tokens } => revoke(&path, &tokens, now)?,
    }
    Ok(())
}

/// Revokes all of `tokens`, or none if one of them is unknown.
fn revoke(path: &Path, tokens: &[String], now: Timestamp) -> Result<(), Error> {
    let titles = file::change(path, IfMissing::Fail, |list| {
        let mut titles = Vec::new();
        for wanted in tokens {
            let entry = list.revoke(wanted, now).map_err(|error| Error::Failed(error.to_string()))?;
            titles.push(title(entry));
        }
        Ok(titles)
    })?;

    for title in titles {
        print_status(&format!("{title} is revoked. Servers that read this file apply the change within 5 seconds."));
    }
    Ok(())
}

impl CreateArgs {
    fn tenants(&self, config: &Config) -> Result<Tenants, Error> {
        let tenants = match self.tenant.as_slice() {
            [] if self.role == "metrics" => Ok(Tenants::All),
            [] => Tenants::parse(&[&config.no_auth_tenant]),
            named => Tenants::parse(named),
        };
        tenants.map_err(|error| Error::Usage(format!("--tenant: {error}")))
    }
}

/// A server refuses a file with an unknown role, and with it all later changes.
fn check_role(role: &str, roles: &Roles, knows_all: bool) -> Result<(), Error> {
    match roles.get(role) {
        Err(error) if knows_all || role.is_empty() || role.contains(char::is_control) => {
            return Err(Error::Usage(format!("--role: {error}")));
        }
        Err(_) => print_status(&format!(
            "note: {role:?} is not built in. A server ignores the whole file unless auth.roles has it; --config checks that."
        )),
        Ok(_) => {}
    }
    Ok(())
}

fn parse_expiry(text: &str, now: Timestamp) -> Result<Option<Timestamp>, Error> {
    if text == "never" {
        return Ok(None);
    }

    let time = match parse_duration(text) {
        Ok(length) => Ok(now.saturating_add(length)),
        Err(_) => parse_time(text, now, &TimeZone::UTC),
    };
    match time {
        Ok(time) if time > now => Ok(Some(time)),
        _ => Err(Error::Usage(format!(
            "--expires: {text:?} is not a time in the future; write for example 90d, 2030-12-18 or never"
        ))),
    }
}

fn date(time: Timestamp) -> String {
    format!("{:.10}", format_time(time))
}

fn title(entry: &TokenEntry) -> String {
    format!("{} ({})", entry.id, escape::message(&entry.name))
}

fn describe(entry: &TokenEntry) -> String {
    let role = &entry.role;
    let ability =
        if ["read", "push"].contains(&role.as_str()) { format!("may {role}") } else { format!("has the role {role}") };
    let tenants =
        if entry.tenants == Tenants::All { "all tenants".to_owned() } else { entry.tenants.names().join(", ") };
    let end = entry.expires.map_or("and never expires".to_owned(), |end| format!("until {}", date(end)));

    format!("{} {ability} in {tenants} {end}", title(entry))
}

fn list(entries: &[TokenEntry], output: Output, now: Timestamp) -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    match output {
        Output::Json => {
            let tokens: Vec<_> = entries.iter().map(|entry| to_json(entry, now)).collect();
            writeln!(out, "{}", escape::json_document(&json!({ "tokens": tokens }).to_string()))?;
        }
        Output::Table => to_table(entries, now).write(&mut out, true)?,
    }
    out.flush()
}

fn state_name(entry: &TokenEntry, now: Timestamp) -> &'static str {
    match entry.state(now) {
        TokenState::Active => "active",
        TokenState::Expired(_) => "expired",
        TokenState::Revoked => "revoked",
    }
}

fn to_json(entry: &TokenEntry, now: Timestamp) -> serde_json::Value {
    json!({
        "id": entry.id,
        "name": entry.name,
        "role": entry.role,
        "tenants": entry.tenants.names(),
        "created": entry.created.map(format_time),
        "expires": entry.expires.map(format_time),
        "revoked": entry.revoked.map(format_time),
        "agent": entry.agent,
        "state": state_name(entry, now),
    })
}

fn to_table(entries: &[TokenEntry], now: Timestamp) -> TextTable {
    let mut table = TextTable::new(&COLUMNS);
    for entry in entries {
        let tenants = entry.tenants.names().join(",");
        let created = entry.created.map_or("-".to_owned(), date);
        let expires = entry.expires.map_or("never".to_owned(), date);

        let cells = [&entry.id, &entry.name, &entry.role, &tenants, &created, &expires, state_name(entry, now)];
        table.push_row(cells.map(str::to_owned).into());
    }
    table
}
