//! A request that a user describes in order to test the rules.

use std::fmt;

use super::{Ask, Filter, McpAsk, plain_path};

/// A tool call or an HTTP request, of which a user has named some parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExampleRequest {
    tool: Option<String>,
    http: Option<(String, String)>,
}

impl ExampleRequest {
    /// Completes a request, or returns `None` if no part is named. A tool alone is called over
    /// stdio. Otherwise the method defaults to `GET`, or `POST` for a tool, and the path to `/`.
    ///
    /// # Errors
    /// Explains a part that no request can have.
    pub fn new(
        tool: Option<&str>,
        method: Option<&str>,
        path: Option<&str>,
    ) -> Result<Option<Self>, String> {
        let list = |part: Option<&str>| Vec::from_iter(part.map(str::to_owned));
        if let Some(problem) = Filter::new(list(tool), list(method), Vec::new()).fault() {
            return Err(problem);
        }
        let written = path.and_then(|path| path.split('?').next()).unwrap_or("/");
        if !written.starts_with('/') {
            return Err(format!("the path {written:?} does not start with a slash"));
        }
        let plain = plain_path(written).unwrap_or_else(|| written.to_owned());
        let usual = if tool.is_some() { "POST" } else { "GET" };
        let http = method.or(path).map(|_| (method.unwrap_or(usual).to_ascii_uppercase(), plain));
        Ok((tool.is_some() || http.is_some()).then(|| Self { tool: tool.map(str::to_owned), http }))
    }

    /// Returns the request as a permit sees it.
    #[must_use]
    pub fn ask(&self) -> Ask<'_> {
        Ask {
            http: self.http.as_ref().map(|(method, path)| (method.as_str(), path.as_str())),
            mcp: self.tool.as_deref().map(McpAsk::Tool),
        }
    }
}

/// Prints, for example, `tool search` or `GET /api`.
impl fmt::Display for ExampleRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tool = self.tool.iter().map(|tool| format!("tool {tool}"));
        let http = self.http.iter().map(|(method, path)| format!("{method} {path}"));
        f.write_str(&tool.chain(http).collect::<Vec<_>>().join(" by "))
    }
}
