//! Connections, bodies and responses: the parts of HTTP that all routes share.

pub(crate) mod body;
pub(crate) mod connection;
pub(crate) mod exchange;
pub(crate) mod form;
pub(crate) mod listener;
pub(crate) mod open_files;
pub(crate) mod origin;
pub(crate) mod refusal;
pub(crate) mod request_id;
pub(crate) mod response;
pub(crate) mod stream;
