//! The options that limit a grant to tools, methods, paths and a rate.

use clap::Args;
use homing_api::trust::ServiceLimits;
use homing_api::{ApiError, Code};
use homing_types::Service;
use homing_types::permit::{CallLimits, CallRate, Filter, describe_limits};

/// The services and limits of a request, as the API takes them.
type Granted = (Option<Vec<Service>>, Option<Vec<ServiceLimits>>);

#[derive(Debug, Args)]
pub(super) struct LimitArgs {
    /// Allow this service within the limits below; may be repeated [default: those of --allow]
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    service: Vec<Service>,
    #[command(flatten)]
    calls: CallLimitArgs,
    /// Remove the limits of an earlier grant, which otherwise stay
    #[arg(long, conflicts_with_all = ["tool", "method", "path", "rate"])]
    no_limits: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CallLimitArgs {
    /// Allow only this MCP tool, or those that start like read_*; may be repeated
    #[arg(long, value_name = "TOOL", value_delimiter = ',')]
    tool: Vec<String>,
    /// Allow only this HTTP method; may be repeated
    #[arg(long, value_name = "METHOD", value_delimiter = ',')]
    method: Vec<String>,
    /// Allow only HTTP paths under this prefix, or exactly '=/PATH'; may be repeated
    #[arg(long, value_name = "PREFIX")]
    path: Vec<String>,
    /// Allow at most this many calls: 10/s, 100/m, 1000/h
    #[arg(long, value_name = "RATE")]
    rate: Option<CallRate>,
}

impl CallLimitArgs {
    pub(crate) fn names_tools(&self) -> bool {
        !self.tool.is_empty()
    }

    pub(crate) fn limits(&self) -> CallLimits {
        let methods = self.method.iter().map(|it| it.to_ascii_uppercase()).collect();
        CallLimits::new(Filter::new(self.tool.clone(), methods, self.path.clone()), self.rate)
    }
}

impl LimitArgs {
    /// Lists the services of `--allow` and `--service`.
    pub(super) fn with_services(&self, allow: &[Service]) -> Vec<Service> {
        [allow, self.service.as_slice()].concat()
    }

    /// Combines the options with `--allow`. A limited service is listed only with its limits, so
    /// that a daemon which ignores them does not grant it.
    pub(super) fn granted(&self, allow: &[Service]) -> Result<Granted, ApiError> {
        let (limits, mut plain) = (self.calls.limits(), self.with_services(allow));
        if limits.is_empty() {
            return Ok(((!plain.is_empty()).then_some(plain), self.no_limits.then(Vec::new)));
        }
        let mut limited = self.service.clone();
        if limited.is_empty() {
            limited.extend(allow.iter().filter(|service| service.takes_limits()).cloned());
        }
        if limited.is_empty() || plain.iter().any(|service| service.as_str() == "all") {
            let message = "--tool, --method, --path and --rate need the service that they limit";
            return Err(ApiError::new(Code::Usage, message)
                .why("they cannot apply to `all` or to a built-in service")
                .hint("name it, as in: --service mcp --tool search"));
        }
        plain.retain(|service| !limited.contains(service));
        let limited = limited.into_iter().map(|name| ServiceLimits::new(name, limits.clone()));
        Ok((Some(plain), Some(limited.collect())))
    }
}

/// Adds the limits to a description of the services, if there are any.
pub(super) fn after(services: String, limits: &[ServiceLimits]) -> String {
    if limits.is_empty() {
        return services;
    }
    format!("{services}; limited: {}", describe_limits(&ServiceLimits::by_service(limits)))
}
