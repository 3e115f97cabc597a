//! The state and extractors that all handlers share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{ConnectInfo, DefaultBodyLimit, Path, Query, Request, State};
use axum::http::{HeaderValue, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use homing_api::operations as op;
use homing_api::{
    API_MAJOR, ApiError, BODY_BYTES_MAX, Code, HEADER_API, HEADER_VERSION, Schema, agent, cards,
    dht, gossip, network, peers, trust,
};
use serde::Deserialize;

use super::answer::{Answer, Failed, body, json};
use super::caller::Caller;
use super::{content, exposures, messages, references, sse, upgrade};
use crate::VERSION;
use crate::node::Node;
use crate::streams::Stream;

/// The state shared by all handlers.
#[derive(Clone, Debug)]
pub(super) struct ApiState {
    pub(super) node: Node,
    /// Incoming streams that no caller has accepted yet.
    pub(super) waiting: Arc<Mutex<BTreeMap<u64, Stream>>>,
}

pub(super) type Body = Result<Bytes, BytesRejection>;

pub(super) type Here = State<ApiState>;
