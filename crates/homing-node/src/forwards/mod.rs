//! Runs the forwards that are saved, or that the setting `forward` declares.
//!
//! As with services, the setting wins for the addresses that it has, and no fault fails the start.
//! Not here: what happens to a connection ([`homing_streams::forward`]).

mod file;

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::agent::Done;
use homing_api::calls::Direction;
use homing_api::documents::{
    ForwardRule, Forwards, RemoveForward, SaveForward, SavedForward, ServiceSource,
};
use homing_api::places::LocalAddress;
use homing_api::{ApiError, Code, HOMING, HomeFlag, Plan, Schema};
use homing_control::agent::{blocking, uninterrupted};
use homing_os::task;
use homing_streams::call_limit::CallLimit;
use homing_streams::forward::{Forward, SharedListener};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tracing::{info, warn};

pub use self::file::SavedForwards;
use crate::local_listener::{LocalListener, cannot_bind};
use crate::node::Node;

/// The forwards of one daemon.
const FORWARDS_MAX: usize = 256;
/// How long a new connection waits for its stream, as with `homing forward`.
const LIMIT: CallLimit = CallLimit { timeout: Duration::from_secs(10), extensible: true };
/// How often an address that is in use, or not there yet, is tried again.
const BIND_INTERVAL: Duration = Duration::from_secs(1);

/// The running forwards, by their local address.
#[derive(Default)]
pub(crate) struct Table(Mutex<BTreeMap<String, Running>>);

struct Running {
    rule: ForwardRule,
    source: ServiceSource,
    error: Option<ApiError>,
    task: JoinHandle<()>,
}

impl Node {
    /// Starts the saved and the declared forwards.
    pub(crate) fn start_forwards(&self) {
        let mut all = SavedForwards::read(self.home()).unwrap_or_else(|error| {
            warn!(%error, reason = error.why, "cannot read the saved forwards");
            SavedForwards(Vec::new())
        });
        let settings = &self.shared.config.offers;
        for rule in &settings.forwards {
            all.put(rule.clone(), settings.source_of_forwards);
        }

        for (rule, source) in all.0 {
            self.run_forward(rule, source, None);
        }
        self.report_forwards();
    }

    /// Lists the forwards that the daemon runs.
    ///
    /// # Errors
    /// `config_invalid` if their file is damaged.
    pub async fn forwards(&self) -> Result<Forwards, ApiError> {
        self.saved_forwards().await?;
        let describe = |it: &Running| SavedForward {
            error: it.error.clone(),
            ..file::describe(&it.rule, it.source)
        };
        let forwards = self.shared.forwards.0.lock().values().map(describe).collect();
        Ok(Forwards { schema: Schema::new(), forwards })
    }

    /// Forwards a local address from now on, and after every start.
    ///
    /// # Errors
    /// `usage`, `port_in_use`, `limit_reached`, or an error of the disk.
    pub async fn save_forward(&self, request: SaveForward) -> Result<Done, ApiError> {
        let node = self.clone();
        uninterrupted(async move { node.put_forward(request).await }).await?
    }

    async fn put_forward(&self, request: SaveForward) -> Result<Done, ApiError> {
        let rule = ForwardRule::new(&request.local, &request.to, request.shared)?;
        let source = if request.from_flag { ServiceSource::Flag } else { ServiceSource::Saved };
        let _changing = self.shared.changing.lock().await;
        let mut saved = self.saved_forwards().await?;
        let old = self.forward_at(&rule.local);
        let plan = self.plan_forward(&rule, old.as_ref(), &saved)?;

        // A new address that is in use is refused, in a dry run too. One that was ours is free once we
        // have stopped.
        let listener = match old {
            None => Some(LocalListener::bind(&rule.local).await?),
            Some(_) => None,
        };
        if !plan.goes_ahead(&request.apply)? || !plan.changed {
            return Ok(Done::after(plan));
        }

        saved.put(rule.clone(), source);
        self.write_forwards(saved).await?;
        if old.as_ref() != Some(&rule) {
            self.stop_forward(&rule.local).await;
            let listener = match listener {
                None => LocalListener::bind(&rule.local).await.ok(),
                bound => bound,
            };
            self.run_forward(rule, source, listener);
        }
        Ok(Done::after(plan))
    }

    fn plan_forward(
        &self,
        rule: &ForwardRule,
        old: Option<&ForwardRule>,
        saved: &SavedForwards,
    ) -> Result<Plan, ApiError> {
        let ForwardRule { local, to, shared } = rule;
        let mut plan = Plan::on(&old.map(ToString::to_string));
        match old {
            Some(old) if old != rule => {
                if old.to != *to {
                    plan.change(format!("forward {local} to {to} instead of {}", old.to));
                }
                if old.shared != *shared {
                    let verb = if *shared { "open" } else { "close" };
                    plan.change(format!("{verb} {local} to other users and web pages"));
                }
                plan.cuts = self.connections_of(old);
                plan.warnings.extend(self.return_of_setting(local));
            }
            Some(_) if saved.0.iter().any(|(other, _)| other == rule) => {}
            Some(_) => plan.change(format!("save the forward of {local}")),
            None if saved.0.len() >= FORWARDS_MAX => {
                let message = format!("{FORWARDS_MAX} forwards are already saved");
                return Err(ApiError::new(Code::LimitReached, message)
                    .hint(format!("{HOMING} forward rm LOCAL")));
            }
            None => plan.change(format!("forward {local} to {to}")),
        }

        if *shared && old.is_none_or(|old| old != rule) {
            plan.gains.push(format!("every user of this machine: {to}, as this agent"));
        }
        if matches!(local, LocalAddress::Tcp(_)) && !local.is_loopback() {
            plan.warnings.push(format!("anyone who can reach {local} can call {to} as this agent"));
        }
        Ok(plan)
    }

    /// Removes a forward, and resets its connections.
    ///
    /// # Errors
    /// `not_found`, or an error of the disk.
    pub async fn remove_forward(&self, request: RemoveForward) -> Result<Done, ApiError> {
        let node = self.clone();
        uninterrupted(async move { node.take_forward(request).await }).await?
    }

    async fn take_forward(&self, request: RemoveForward) -> Result<Done, ApiError> {
        let local = request.local.parse().map_err(|why| ApiError::new(Code::Usage, why))?;
        let _changing = self.shared.changing.lock().await;
        let mut saved = self.saved_forwards().await?;
        let old = self.forward_at(&local).ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("no forward of {local} is saved"))
                .hint(format!("{HOMING} forward list"))
        })?;

        let mut plan = Plan::on(&Some(old.to_string()));
        plan.change(format!("stop forwarding {local} to {}", old.to));
        plan.cuts = self.connections_of(&old);
        plan.warnings.extend(self.return_of_setting(&local));
        if plan.goes_ahead(&request.apply)? {
            saved.0.retain(|(rule, _)| rule.local != local);
            self.write_forwards(saved).await?;
            self.stop_forward(&local).await;
        }
        Ok(Done::after(plan))
    }

    fn forward_at(&self, local: &LocalAddress) -> Option<ForwardRule> {
        self.shared.forwards.0.lock().get(&local.to_string()).map(|it| it.rule.clone())
    }

    /// Describes the connections to a forward's service, some of which may have come another way.
    fn connections_of(&self, rule: &ForwardRule) -> Vec<String> {
        let streams = &self.shared.streams;
        streams
            .describe_open(|_, service, way| way == Direction::Out && *service == rule.to.service)
    }

    fn return_of_setting(&self, local: &LocalAddress) -> Option<String> {
        let is_declared = self.shared.config.offers.forwards.iter().any(|it| it.local == *local);
        is_declared
            .then(|| format!("the next start takes {local} from the setting `forward` again"))
    }

    async fn saved_forwards(&self) -> Result<SavedForwards, ApiError> {
        let home = self.home().clone();
        blocking(move || SavedForwards::read(&home)).await?
    }

    async fn write_forwards(&self, saved: SavedForwards) -> Result<(), ApiError> {
        let home = self.home().clone();
        blocking(move || saved.write(&home)).await?
    }

    fn run_forward(&self, rule: ForwardRule, source: ServiceSource, bound: Option<LocalListener>) {
        let (node, served) = (self.clone(), rule.clone());
        let mut table = self.shared.forwards.0.lock();
        let task = task::spawn(async move {
            tokio::select! {
                () = node.serve_forward(served, bound) => {}
                () = node.shared.agent.ended() => {}
            }
        });
        table.insert(rule.local.to_string(), Running { rule, source, error: None, task });
    }

    /// Returns once the address is free.
    async fn stop_forward(&self, local: &LocalAddress) {
        let running = self.shared.forwards.0.lock().remove(&local.to_string());
        if let Some(Running { task, .. }) = running {
            task.abort();
            drop(task.await);
        }
        self.report_forwards();
    }

    async fn serve_forward(&self, rule: ForwardRule, mut bound: Option<LocalListener>) {
        let ForwardRule { local, to, shared } = rule;
        let (bound, listener) = loop {
            match listen(&local, bound.take()).await {
                Ok(listening) => break listening,
                Err(error) => self.note_forward(&local, Some(error)),
            }
            tokio::time::sleep(BIND_INTERVAL).await;
        };
        self.note_forward(&local, None);
        info!(%local, %to, "forwarding");

        let is_shared = shared || crate::local_listener::is_public(&bound.place);
        let forward = Forward {
            dialer: self.shared.dialer.clone(),
            requests: self.shared.tunnels.for_forward(&to.peer, &to.service, is_shared),
            peer: to.peer,
            service: to.service,
            limit: LIMIT,
            home: HomeFlag::current(),
        };
        forward.serve_saved(listener).await;
    }

    fn note_forward(&self, local: &LocalAddress, error: Option<ApiError>) {
        let mut table = self.shared.forwards.0.lock();
        let Some(running) = table.get_mut(&local.to_string()) else { return };
        if running.error != error {
            running.error = error;
            drop(table);
            self.report_forwards();
        }
    }

    fn report_forwards(&self) {
        let damage = SavedForwards::read(self.home()).err();

        // The lock is held to the end, or an earlier report could overwrite a later one.
        let table = self.shared.forwards.0.lock();
        let errors = table.values().filter_map(|it| it.error.clone());
        let faults = errors.chain(damage).map(homing_home::config::declaration::reason);
        self.shared.health.set_all("forward_failed", faults);
    }
}

/// Returns the listener, which frees the address when it is dropped, and a copy to accept on.
async fn listen(
    local: &LocalAddress,
    bound: Option<LocalListener>,
) -> Result<(LocalListener, SharedListener), ApiError> {
    let bound = match bound {
        Some(bound) => bound,
        None => LocalListener::bind(local).await?,
    };
    let copy = bound.socket.try_clone().and_then(SharedListener::of);
    Ok((bound, copy.map_err(|error| cannot_bind(local, &error))?))
}
