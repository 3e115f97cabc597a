//! What an owner does with a running service: tries it, restarts it and reads its output.

use std::sync::Arc;

use homing_api::agent::Done;
use homing_api::documents::{OutputQuery, OutputSource, ServiceOutput, ServiceTrial, TrialRequest};
use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Code, Schema};
use homing_control::own_record;
use homing_os::boxed;
use homing_streams::reports::TriedList;
use homing_types::Service;

use super::monitor::Monitor;
use super::trial::ToolLister;
use crate::exposure::checks::not_exposed;
use crate::exposure::context::Host;
use crate::exposure::{Exposures, named};

impl Exposures {
    /// Adds the client with which MCP servers are tried.
    #[must_use]
    pub fn with_lister(mut self, lister: ToolLister) -> Self {
        self.probes.lister = Some(lister);
        self
    }

    /// Tries a service as an MCP server.
    #[boxed]
    pub async fn try_service(&self, request: TrialRequest) -> Result<ServiceTrial, ApiError> {
        let TrialRequest { name, reuse } = request;
        let (host, monitor) = self.servers(&name)?.remove(0);
        let entry = &host.entry;
        if entry.options.mode == Mode::Tcp || matches!(entry.target, Target::Directory { .. }) {
            return Err(ApiError::new(Code::Usage, format!("{name} is not an MCP server"))
                .why("it is a directory, or was exposed with --tcp"));
        }
        let mut state = monitor.state.subscribe();
        if !reuse || !state.borrow().is_mcp {
            monitor.want_trial();
        }
        // The wait ends with the service, once nothing else holds its state.
        drop((host, monitor));
        let report = state.wait_for(|it| it.report.is_some()).await.map(|it| it.report.clone());
        let mut report = report.ok().flatten().ok_or_else(|| not_exposed(&name))?;
        let tools = report.tools.as_ref().ok().map(|it| it.tools.keys().cloned().collect());
        let error = report.tools.err();
        report.output.retain(|line| error.is_some() && line.source != OutputSource::Homing);
        Ok(ServiceTrial { schema: Schema::new(), name, tools, error, output: report.output })
    }

    /// Returns what a server has listed in its trial. Behind a port, rules may differ by its path.
    pub(crate) fn tried_list(&self, name: &Service) -> Option<TriedList> {
        let (host, monitor) = self.servers(name).ok()?.pop()?;
        if monitor.fault().is_some() {
            return Some(TriedList { down: true, ..TriedList::default() });
        }
        let list = monitor.state.borrow().report.as_ref()?.tools.clone().ok()?;
        let interchangeable = host.entry.options.interchangeable;
        matches!(host.entry.target, Target::Command { .. } | Target::Url { .. })
            .then(|| TriedList { interchangeable, ..TriedList::clone(&list) })
    }

    /// Ends a service's processes, and tries it again. Only a command counts as changed.
    #[boxed]
    pub async fn restart(&self, name: &Service) -> Result<Done, ApiError> {
        self.check_files().await;
        let mut changed = false;
        for (host, monitor) in self.servers(name)? {
            if matches!(host.entry.target, Target::Command { .. }) {
                changed = true;
                monitor.log.note("restarting");
                monitor.stop_processes().await;
                monitor.forget_fatal_calls();
            }
            if monitor.state.borrow().is_mcp {
                monitor.want_trial();
            }
        }
        own_record::renew(&self.agent).await;
        Ok(Done::new(changed))
    }

    /// Returns the latest output of a service's processes.
    pub fn output(&self, query: &OutputQuery) -> Result<ServiceOutput, ApiError> {
        let servers = self.servers(&query.service)?;
        let after = query.after_line.unwrap_or_default();
        let mut lines: Vec<_> = servers.iter().flat_map(|(_, it)| it.log.after(after)).collect();
        lines.sort_by_key(|line| line.number);
        Ok(ServiceOutput { schema: Schema::new(), name: query.service.clone(), lines })
    }

    /// Returns the servers of a service, of which only a group has more than one.
    fn servers(&self, name: &Service) -> Result<Vec<Server>, ApiError> {
        let mut servers = Vec::new();
        for (_, exposure) in named(&self.table.lock(), name) {
            let running = exposure.running.as_ref().map_err(ApiError::clone)?;
            servers.push((running.host.clone(), running.monitor.clone()));
        }
        if servers.is_empty() { Err(not_exposed(name)) } else { Ok(servers) }
    }
}

type Server = (Arc<Host>, Arc<Monitor>);
