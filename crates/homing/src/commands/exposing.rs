//! What `expose`, `mcp expose` and `a2a expose` share: their options, and the way to the daemon.

use std::path::PathBuf;

use clap::Args;
use homing_api::attestation::expose_requiring;
use homing_api::client::EventStream;
use homing_api::documents::{ExposeRequest, Exposed};
use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Client, Code, HOMING};
use homing_base::{Service, ServiceProtocol};
use homing_home::flags::ServiceArgs;

use super::{OK, Outcome, header_file};
use crate::output;
use crate::session::{Session, daemon_stopped};

#[derive(Debug, Args)]
pub(super) struct ExposingArgs {
    #[command(flatten)]
    service: ServiceArgs,
    /// Expose the service only while this command runs
    #[arg(long)]
    pub(super) foreground: bool,
}

/// Keeps a service of `--foreground` exposed.
pub(super) struct Hold(Option<EventStream>);

impl ExposingArgs {
    pub(super) async fn request(
        &self,
        session: &Session,
        target: Target,
        name: Option<Service>,
    ) -> Result<ExposeRequest, ApiError> {
        if let Some(path) = &self.service.header_file {
            header_file::check(session, path).await?;
        }
        self.service.request(target, name, &current_dir()?)
    }

    pub(super) async fn expose(
        &self,
        session: &Session,
        request: &ExposeRequest,
    ) -> Result<(Exposed, Hold), ApiError> {
        let client = session.client()?;
        // The requirement is set in a request of its own, which older daemons understand too.
        let plain = ExposeRequest { require: None, ..request.clone() };
        let set = |requirement| async move { client.require_evidence(&requirement).await };
        expose_requiring(
            request.requirement()?,
            client.attestation(),
            set,
            self.send(client, &plain),
        )
        .await
    }

    /// Exposes an MCP or A2A server, and lists it with its protocol if the daemon takes that.
    pub(super) async fn expose_speaking(
        &self,
        session: &Session,
        mut request: ExposeRequest,
        protocol: ServiceProtocol,
    ) -> Result<(Exposed, Hold), ApiError> {
        if let Some(other) = request.protocol.filter(|stated| *stated != protocol) {
            let message = format!("--protocol {other} cannot be used with `{protocol} expose`");
            return Err(ApiError::new(Code::Usage, message).hint("omit --protocol"));
        }
        if request.options.mode == Mode::Tcp {
            let message = format!("--tcp cannot be used with `{protocol} expose`");
            return Err(ApiError::new(Code::Usage, message)
                .why("its callers need Homing to read their requests")
                .hint("omit --tcp"));
        }
        if matches!(request.target, Target::Url { .. }) {
            request.options.mode = Mode::Http;
        }
        if request.options.unlisted || request.protocol.is_some() {
            return self.expose(session, &request).await;
        }
        let listed = ExposeRequest { protocol: Some(protocol), ..request.clone() };
        let remedy = match self.expose(session, &listed).await {
            // An older daemon refuses a field that it does not know.
            Err(error) if error.code == Code::Usage => {
                format!("run {HOMING} restart to update the daemon, and repeat this command")
            }
            // A declared service stays as it was declared.
            Err(error) if error.code == Code::AlreadyExists => {
                format!("add --protocol {protocol} to its declaration")
            }
            outcome => return outcome,
        };
        // Any other cause fails again here.
        let (exposed, hold) = self.expose(session, &request).await?;
        let name = &exposed.service.name;
        if name.as_str() != protocol.as_str() {
            let note = format!("note: {name} is not listed as {protocol} for searches; {remedy}");
            session.out.advise(&note);
        }
        Ok((exposed, hold))
    }

    async fn send(
        &self,
        client: &Client,
        request: &ExposeRequest,
    ) -> Result<(Exposed, Hold), ApiError> {
        if !self.foreground {
            return Ok((client.expose_service(request).await?, Hold(None)));
        }
        let mut events = client.hold_service(request).await?;
        let first = events.recv().await?.ok_or_else(daemon_stopped)?;
        let exposed = serde_json::from_str(&first.data).map_err(|e| {
            ApiError::new(Code::Internal, format!("invalid event from the daemon: {e}"))
        })?;
        Ok((exposed, Hold(Some(events))))
    }
}

impl Hold {
    /// Reports the service. With `--foreground`, it then waits for Ctrl-C or for the daemon to stop.
    pub(super) async fn during(
        self,
        report: impl Future<Output = Result<(), ApiError>>,
    ) -> Outcome {
        let Some(mut events) = self.0 else { return report.await.map(|()| OK) };
        let holding = async {
            report.await?;
            output::inform("exposed until this command exits");
            while events.recv().await?.is_some() {}
            Err(daemon_stopped())
        };
        tokio::select! {
            // The handler must be in place before a script reads the report and interrupts.
            biased;
            _ = tokio::signal::ctrl_c() => Ok(OK),
            ended = holding => ended,
        }
    }
}

pub(super) fn current_dir() -> Result<PathBuf, ApiError> {
    std::env::current_dir().map_err(|e| {
        ApiError::new(Code::Usage, "the current directory no longer exists").why(e.to_string())
    })
}
