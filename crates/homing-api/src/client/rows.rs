//! Turns the rows of the table of operations into methods of [`Client`].

use hyper::body::Incoming;
use hyper::{Method, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Client, EventStream, internal, percent_encode, read_body, read_error, with_query};
use crate::error::ApiError;
use crate::sse::SseDecoder;

/// Defines the method of one row, with one rule for each form of its parameters.
macro_rules! method {
    ($(#[$doc:meta])* $id:ident(..) $($written_by_hand:tt)*) => {};
    ($(#[$doc:meta])* $id:ident(request) -> $Reply:ty, POST $path:ident $Body:ident) => {
        $(#[$doc])*
        pub async fn $id(&self, request: &$Body) -> Result<$Reply, ApiError> {
            self.submit($path, request).await
        }
    };
    ($(#[$doc:meta])* $id:ident($($field:ident: $Type:ty),+) -> $Reply:ty, POST $path:ident $Body:ident) => {
        $(#[$doc])*
        pub async fn $id(&self, $($field: $Type),+) -> Result<$Reply, ApiError> {
            self.submit($path, &$Body { $($field: $field.into()),+ }).await
        }
    };
    ($(#[$doc:meta])* $id:ident(request: $Query:ty) -> $Reply:ty, $method:ident $path:ident) => {
        $(#[$doc])*
        pub async fn $id(&self, query: $Query) -> Result<$Reply, ApiError> {
            self.ask(hyper::Method::$method, $path, serde_json::json!(query)).await
        }
    };
    ($(#[$doc:meta])* $id:ident($($name:ident: $Type:ty),*) -> $Reply:ty, $method:ident $path:ident) => {
        $(#[$doc])*
        pub async fn $id(&self, $($name: $Type),*) -> Result<$Reply, ApiError> {
            let parameters = serde_json::json!({ $(stringify!($name): $name),* });
            self.ask(hyper::Method::$method, $path, parameters).await
        }
    };
}
pub(crate) use method;

/// What a successful response can be read as.
pub(crate) trait Reply: Sized {
    fn read(response: Response<Incoming>) -> impl Future<Output = Result<Self, ApiError>> + Send;
}

impl<T: DeserializeOwned> Reply for T {
    async fn read(response: Response<Incoming>) -> Result<Self, ApiError> {
        let body = read_body(response).await?;
        serde_json::from_slice(&body).map_err(|e| internal("the daemon's response", &e))
    }
}

impl Reply for EventStream {
    async fn read(response: Response<Incoming>) -> Result<Self, ApiError> {
        Ok(Self { body: response.into_body(), decoder: SseDecoder::default() })
    }
}

impl Client {
    /// Sends a request without a body; see [`target`] for the parameters.
    pub(crate) async fn ask<T: Reply>(
        &self,
        method: Method,
        path: &str,
        parameters: Value,
    ) -> Result<T, ApiError> {
        self.call(method, &target(path, &parameters), None).await
    }

    /// Posts a JSON body.
    pub(crate) async fn submit<T: Reply>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ApiError> {
        let body = serde_json::to_vec(body).map_err(|e| internal("the request", &e))?;
        self.call(Method::POST, path, Some(body)).await
    }

    pub(super) async fn call<T: Reply>(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<T, ApiError> {
        let response = self.send(method, path, body).await?;
        if !response.status().is_success() {
            return Err(read_error(response).await);
        }
        T::read(response).await
    }
}

/// Puts each member of `parameters` into its `{placeholder}` in the path, or else into the query.
pub(super) fn target(path: &str, parameters: &Value) -> String {
    let (mut path, mut query) = (path.to_owned(), Vec::new());
    for (name, value) in parameters.as_object().into_iter().flatten() {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let placeholder = format!("{{{name}}}");
        if path.contains(&placeholder) {
            path = path.replace(&placeholder, &percent_encode(&text));
        } else if !value.is_null() {
            query.push((name.as_str(), text));
        }
    }
    let query: Vec<_> = query.iter().map(|(name, text)| (*name, Some(text.as_str()))).collect();
    with_query(&path, &query)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parameters_fill_the_path_and_then_the_query() {
        let parameters = json!({"peer": "a/b", "from": null, "old": 7, "kind": "x y"});
        assert_eq!(target("/v1/{peer}/log", &parameters), "/v1/a%2Fb/log?old=7&kind=x%20y");
        assert_eq!(target("/v1/info", &json!({})), "/v1/info");
    }
}
