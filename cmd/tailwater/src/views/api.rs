//! The routes of saved views.

use std::sync::Arc;

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Method};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tailwater_client::{ClientError, HttpClient, HttpResponse, RefusalCause};
use tailwater_terminal::Screen;
use tailwater_terminal::report::print_warning;
use tailwater_views::{Listing, PATH, SavedView};

use crate::error::Error;
use crate::flags::ServerArgs;

pub(super) struct Api {
    http: HttpClient,
}

impl Api {
    pub(super) fn new(server: &ServerArgs) -> Result<Self, Error> {
        Ok(Self { http: HttpClient::new(Arc::new(server.endpoint()?)) })
    }

    /// Also prints the server's warning.
    pub(super) async fn list(&mut self) -> Result<Listing, Error> {
        let body = self.http.get(PATH, &[]).await.map_err(request_error)?;
        let address = self.http.endpoint().address();
        let listing: Listing = serde_json::from_slice(&body)
            .map_err(|error| ClientError::InvalidResponse { address, reason: error.to_string() })?;

        if let Some(warning) = &listing.warning {
            print_warning(Screen::detect(false), warning);
        }
        Ok(listing)
    }

    /// Stores a view, also if another one is the default of its service.
    pub(super) async fn set(&mut self, view: &SavedView) -> Result<(), Error> {
        let target = self.http.endpoint().target(&path(&view.name), &[("take_default", "true")]);
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        let body = serde_json::to_vec(view).expect("plain data is always JSON");

        let response = self.http.send_to(Method::PUT, &target, headers, body.into()).await;
        response.and_then(HttpResponse::success_body).map(drop).map_err(request_error)
    }

    pub(super) async fn delete(&mut self, view: &SavedView) -> Result<(), Error> {
        self.http.delete(&path(&view.name), &[("revision", &view.revision)]).await.map(drop).map_err(request_error)
    }
}

fn path(name: &str) -> String {
    format!("{PATH}/{}", utf8_percent_encode(name, NON_ALPHANUMERIC))
}

fn request_error(error: ClientError) -> Error {
    if error.refusal_cause() != Some(RefusalCause::UnknownPath) {
        return error.with_plain_text().into();
    }

    let text = "the server keeps no views\n  it is Loki or an earlier release, or the path in --addr is wrong";
    Error::Failed(text.to_owned())
}
