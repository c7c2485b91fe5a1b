//! The protocol, over standard input and output and over HTTP. The SDK speaks it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::Full;
use http_body_util::combinators::BoxBody;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CallToolResult, ContentBlock, Implementation, ListToolsResult,
    PaginatedRequestParams, ServerCapabilities, ServerConfig,
};
use rmcp::service::{RequestContext, ServerInitializeError, serve_server_with_ct};
use rmcp::transport::async_rw::AsyncRwTransport;
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp::transport::streamable_http_server::{StreamableHttpServerConfig, StreamableHttpService};
use rmcp::{ErrorData, RoleServer, ServerHandler};
use tokio_util::sync::CancellationToken;

use crate::catalog::{Definition, INSTRUCTIONS, TOOLS};
use crate::{Error, Logs, tools};

/// The largest message of a client.
pub const MAX_MESSAGE_BYTES: usize = 256 << 10;

struct Handler(Arc<dyn Logs>);

impl ServerHandler for Handler {
    fn get_info(&self) -> ServerConfig {
        ServerConfig::new(ServerCapabilities::builder().enable_tools().build())
            .with_server_info(Implementation::new("tailwater", env!("CARGO_PKG_VERSION")))
            .with_instructions(INSTRUCTIONS)
    }

    async fn list_tools(
        &self,
        _request: Option<PaginatedRequestParams>,
        _context: RequestContext<RoleServer>,
    ) -> Result<ListToolsResult, ErrorData> {
        Ok(ListToolsResult::with_all_items(TOOLS.iter().map(Definition::listed).collect()))
    }

    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: RequestContext<RoleServer>,
    ) -> Result<CallToolResponse, ErrorData> {
        let Some(definition) = Definition::find(&request.name) else {
            let names = TOOLS.map(|definition| definition.name).join(", ");
            return Err(ErrorData::invalid_params(format!("there is no such tool; there are {names}"), None));
        };

        // Dropping the call ends its requests, and with them the server's work.
        let call = Box::pin(tools::call(definition, request.arguments.unwrap_or_default(), &*self.0));
        let Some(reply) = context.ct.run_until_cancelled(call).await else {
            return Err(ErrorData::internal_error("the call was cancelled", None));
        };

        let content = vec![ContentBlock::text(reply.text)];
        let result = if reply.is_failure { CallToolResult::error(content) } else { CallToolResult::success(content) };
        Ok(CallToolResponse::Complete(result))
    }
}

/// Serves one client on standard input and output, until it closes the input or `stop` is
/// cancelled.
///
/// # Errors
/// The client does not begin as the protocol demands.
pub fn serve_stdio(logs: Arc<dyn Logs>, stop: CancellationToken) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let (input, output) = rmcp::transport::stdio();
        let transport = AsyncRwTransport::new_server(input, output).with_max_line_length(MAX_MESSAGE_BYTES);

        let service = match Box::pin(serve_server_with_ct(Handler(logs), transport, stop)).await {
            Ok(service) => service,
            Err(ServerInitializeError::ConnectionClosed(_) | ServerInitializeError::Cancelled) => return Ok(()),
            Err(error) => return Err(Error::Failed(format!("the client does not speak MCP: {error}"))),
        };
        service.waiting().await.map(drop).map_err(|error| Error::Failed(error.to_string()))
    })
}

/// Answers one `POST` of the transport Streamable HTTP, without a session. The caller has checked
/// its host, origin and credential. Dropping the future cancels the call.
pub fn answer_http(
    logs: Arc<dyn Logs>,
    request: Request<Bytes>,
) -> BoxFuture<'static, Response<BoxBody<Bytes, std::convert::Infallible>>> {
    Box::pin(async move {
        let config = StreamableHttpServerConfig::default()
            .with_legacy_session_mode(false)
            .with_json_response(true)
            .disable_allowed_hosts();
        let handler = move || Ok(Handler(Arc::clone(&logs)));

        let service = StreamableHttpService::new(handler, Arc::new(NeverSessionManager::default()), config);
        Box::pin(service.handle(request.map(Full::new))).await
    })
}
