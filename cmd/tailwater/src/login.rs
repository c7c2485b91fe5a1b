//! `tailwater login` and `tailwater logout`.
//!
//! The server runs the device flow with its provider and answers with a token of its own, so the
//! command needs no setting of the provider (docs/adr/0036-sign-in.md).

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use hyper::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tailwater_client::{ClientError, EndpointOptions, HttpClient, HttpResponse, Logins, TlsOptions, is_temporary};
use tailwater_terminal::{escape, print_status};
use tokio::time::Instant;

use crate::error::Error;
use crate::flags::TlsArgs;

const DEVICE_PATH: &str = "/api/v1/oidc/device";
const TOKEN_PATH: &str = "/api/v1/oidc/token";

/// Bounds of the provider's times, in seconds.
const MIN_INTERVAL: u64 = 1;
const MAX_INTERVAL: u64 = 60;
const MAX_WAIT: u64 = 3600;

/// Sign in with SSO (OIDC), so that commands need no token
///
/// The command prints a URL and a code. Open the URL in a browser on any machine, and confirm the
/// code. Other commands then use this login for the same --addr, unless you pass other credentials.
#[derive(Args)]
pub(crate) struct LoginArgs {
    #[command(flatten)]
    server: Address,
}

/// Sign out, and remove the token saved by `tailwater login`
#[derive(Args)]
pub(crate) struct LogoutArgs {
    #[command(flatten)]
    server: Address,
}

/// A server without credentials.
#[derive(Args)]
#[command(next_help_heading = "Server")]
struct Address {
    /// URL of the server, with an optional path prefix [default: http://127.0.0.1:3100]
    #[arg(long, alias = "url", value_name = "URL", env = "LOKI_ADDR", hide_env_values = true)]
    addr: Option<String>,
    /// Additional request header, `Name: value`, or @FILE with one header per line (repeatable)
    #[arg(long = "header", value_name = "HEADER")]
    headers: Vec<String>,
    #[command(flatten)]
    tls: TlsArgs,
}

impl Address {
    fn options(self) -> EndpointOptions {
        let TlsArgs { tls_ca, tls_cert, tls_key } = self.tls;
        let tls = TlsOptions { tls_ca, tls_cert, tls_key, ..TlsOptions::default() };
        EndpointOptions { addr: self.addr, headers: self.headers, tls, ..EndpointOptions::default() }
    }
}

/// The first answer of the device flow (RFC 8628, 3.2). Times are seconds.
#[derive(Deserialize)]
struct DeviceCode {
    device_code: String,
    user_code: String,
    verification_uri: String,
    verification_uri_complete: Option<String>,
    expires_in: u64,
    interval: u64,
}

#[derive(Deserialize)]
struct Pending {
    interval: u64,
}

#[derive(Deserialize)]
struct SignedIn {
    token: String,
    name: String,
    role: String,
    tenants: Vec<String>,
    expires_at: String,
}

/// The user's saved tokens.
pub(crate) fn logins() -> Result<Logins, Error> {
    Ok(Logins::at(crate::project::state_folder()?.join("logins")))
}

pub(crate) async fn log_in(args: LoginArgs) -> Result<(), Error> {
    let logins = logins()?;
    let options = args.server.options();
    let mut http = HttpClient::new(Arc::new(options.endpoint()?));
    let server = options.url();

    let response = post(&mut http, DEVICE_PATH, &json!({})).await?;
    if matches!(response.status, StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED) {
        return Err(Error::Failed(format!(
            "{server} has no identity provider (auth.oidc)\n  if it needs a token, give one with LOKI_BEARER_TOKEN"
        )));
    }
    let code: DeviceCode = read(&response)?;

    if http.endpoint().is_in_clear() {
        print_status("warning: without https:// in the address, others on the network can read and use your sign-in");
    }

    let address = code.verification_uri_complete.as_ref().unwrap_or(&code.verification_uri);
    print_status(&format!("To sign in to {server}, open this address in a browser:\n"));
    print_status(&format!("  {}\n", escape::one_line(address)));
    print_status(&format!("Confirm the code {} there. Waiting …", escape::one_line(&code.user_code)));

    let signed_in = wait_for_confirmation(&mut http, &code).await?;
    let path = logins.save(http.endpoint(), &signed_in.token).map_err(|error| {
        let path = logins.path_of(http.endpoint());
        Error::Failed(format!(
            "{} cannot be written: {error}\n  set XDG_STATE_HOME to use another directory",
            path.display()
        ))
    })?;

    print_status(&escape::one_line(&summary(&signed_in)));
    print_status(&format!("The token is in {}", path.display()));
    Ok(())
}

async fn wait_for_confirmation(http: &mut HttpClient, code: &DeviceCode) -> Result<SignedIn, Error> {
    let deadline = Instant::now() + Duration::from_secs(code.expires_in.min(MAX_WAIT));
    let mut interval = code.interval;
    let mut outage = None;

    while Instant::now() < deadline {
        interval = interval.clamp(MIN_INTERVAL, MAX_INTERVAL);
        tokio::time::sleep(Duration::from_secs(interval)).await;

        let poll = json!({ "device_code": code.device_code, "interval": interval });
        let failure = match post(http, TOKEN_PATH, &poll).await {
            Ok(response) if response.status == StatusCode::ACCEPTED => {
                interval = read::<Pending>(&response)?.interval;
                outage = None;
                continue;
            }
            Ok(response) if is_temporary(response.status) => refusal(&response),
            Ok(response) => return read(&response),
            Err(error) => error.into(),
        };

        // The code stays valid while a server restarts.
        if outage.is_none() {
            print_status(&format!("warning: {}; trying again", escape::one_line(&failure.to_string())));
        }
        outage = Some(failure);
    }

    Err(outage.unwrap_or_else(|| Error::Failed("the code has expired; run `tailwater login` again".to_owned())))
}

fn summary(SignedIn { name, role, tenants, expires_at, .. }: &SignedIn) -> String {
    let until = match expires_at.parse::<jiff::Timestamp>() {
        Ok(end) => end.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d %H:%M").to_string(),
        Err(_) => expires_at.clone(),
    };
    let scope = match &tenants[..] {
        [all] if all == "*" => "all tenants".to_owned(),
        [one] => format!("the tenant {one}"),
        several => format!("the tenants {}", several.join(", ")),
    };
    format!("Signed in as {name} with the role {role} for {scope}, until {until}.")
}

pub(crate) async fn log_out(args: LogoutArgs) -> Result<(), Error> {
    let logins = logins()?;
    let options = args.server.options();
    let endpoint = options.endpoint()?;
    let server = options.url().to_owned();

    let taken = logins.take(&endpoint);
    let taken = taken.map_err(|error| Error::Failed(format!("{}: {error}", logins.path_of(&endpoint).display())))?;
    let Some(token) = taken else {
        print_status(&format!("You are not signed in to {server}."));
        return Ok(());
    };

    let signed_in = EndpointOptions { bearer_token: Some(token), ..options }.endpoint()?;
    match HttpClient::new(Arc::new(signed_in)).delete("/session", &[]).await {
        Ok(_) | Err(ClientError::Refused { status: StatusCode::UNAUTHORIZED, .. }) => {
            print_status(&format!("Signed out of {server}."));
        }
        Err(error) => {
            let reason = error.to_string();
            let reason = escape::one_line(&reason);
            print_status(&format!("warning: the token is removed, but a copy of it would still work: {reason}"));
        }
    }
    Ok(())
}

async fn post(http: &mut HttpClient, path: &str, body: &Value) -> Result<HttpResponse, ClientError> {
    http.post(path, "application/json", body.to_string().into()).await
}

fn read<T: DeserializeOwned>(response: &HttpResponse) -> Result<T, Error> {
    if !response.status.is_success() {
        return Err(refusal(response));
    }
    serde_json::from_slice(&response.body)
        .map_err(|_| Error::Failed("the response is not from a Tailwater server; check --addr".to_owned()))
}

fn refusal(response: &HttpResponse) -> Error {
    let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    match json["error"].as_str() {
        Some(reason) => Error::Failed(reason.to_owned()),
        None => ClientError::Refused { status: response.status, text: response.text() }.into(),
    }
}
