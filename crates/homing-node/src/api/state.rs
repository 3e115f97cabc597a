//! The state and extractors that all handlers share.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{Query, State};
use homing_expose::exposure::Arrival;
use parking_lot::Mutex;

use crate::node::Node;

/// The state shared by all handlers.
#[derive(Clone, Debug)]
pub(super) struct ApiState {
    pub(super) node: Node,
    /// What no program has accepted yet, by the ID of its stream.
    pub(super) waiting: Arc<Mutex<BTreeMap<u64, Arrival>>>,
}

pub(super) type Body = Result<Bytes, BytesRejection>;

pub(super) type Parameters<T> = Result<Query<T>, QueryRejection>;

pub(super) type AppState = State<ApiState>;
