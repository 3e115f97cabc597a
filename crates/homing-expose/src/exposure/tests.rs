//! Tests the role without a node; the test answers in place of the driver.

use futures_util::future::BoxFuture;
use homing_api::documents::ExposeRequest;
use homing_api::exposures::{Mode, Target};
use homing_control::agent::Request;
use homing_core::Answer;
use homing_home::config::{Layers, OfferSettings};
use homing_os::clock::Clock;
use homing_types::attestation::Requirement;

use super::*;

/// Requirements that the test must not change.
#[derive(Debug)]
struct Untouched;

impl Requirements for Untouched {
    fn of(&self, _: &Service) -> Result<Option<Requirement>, ApiError> {
        Ok(Some("tpm".parse().unwrap()))
    }

    fn change(&self, name: Service, _: RequirementChange) -> BoxFuture<'_, Result<bool, ApiError>> {
        panic!("the requirement of {name} was changed")
    }

    fn confirm(&self, name: Service) -> BoxFuture<'_, Result<bool, ApiError>> {
        panic!("the requirement of {name} was confirmed")
    }
}

#[tokio::test]
async fn a_refused_request_never_touches_the_requirement() {
    let dir = tempfile::tempdir().unwrap();
    let (agent, _, _status) = AgentHandle::new(NodeId([1; 32]), Clock::start());
    let (home, streams) = (Home::at(dir.path()), Streams::new(agent.clone()));
    let _listener = streams.listen("held".parse().unwrap(), Protocol::Bytes, None).unwrap();
    let role =
        Exposures::load(&home, Vec::new(), agent, streams, Arc::default(), Box::new(Untouched));
    let role = Arc::new(role);
    let request = |name: &str| {
        ExposeRequest::new(Target::Directory { path: dir.path().into() }, name.parse().ok())
    };
    role.expose(request("docs")).await.unwrap();
    for name in ["docs", "held"] {
        let mut open = ExposeRequest { require: Some("none".into()), ..request(name) };
        open.options.sticky = true;
        role.expose(open.clone()).await.unwrap_err();
        role.expose_held(open, HoldOptions::default()).await.unwrap_err();
    }
}

#[tokio::test]
async fn an_exposed_service_is_saved_before_it_is_announced() {
    let dir = tempfile::tempdir().unwrap();
    let home = Home::at(dir.path());
    let (agent, mut requests, _status) = AgentHandle::new(NodeId([1; 32]), Clock::start());
    let [configured, name]: [Service; 2] = ["api", "docs"].map(|name| name.parse().unwrap());
    let streams = Streams::new(agent.clone());
    let role = Exposures::load(
        &home,
        vec![configured.clone()],
        agent,
        streams,
        Arc::default(),
        Box::new(Untouched),
    );
    let target = Target::Directory { path: dir.path().into() };
    let mut request = ExposeRequest::new(target, Some(name.clone()));
    request.options.mode = Mode::Http;
    let driver = async {
        assert!(matches!(requests.recv().await, Some(Request::Query(_))), "the plan's callers");
        let Some(Request::Command(Command::SetServices(services), reply)) = requests.recv().await
        else {
            panic!("expected the list of services")
        };
        assert_eq!(file::read(&home.services()).unwrap()[0].name, name);
        assert_eq!(services, [configured, name]);
        reply.send(Ok(Answer::Done { changed: true })).unwrap();
    };
    let (exposed, ()) = tokio::join!(role.expose(request), driver);
    assert!(exposed.unwrap().changed);
}

#[tokio::test]
async fn a_service_whose_server_is_down_is_reported_from_the_start_until_it_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let (home, socket) = (Home::at(dir.path()), dir.path().join("s"));
    let mut layers = Layers::default();
    layers.flag("expose", &format!("db=unix:{}", socket.display())).unwrap();
    let (agent, mut requests, _status) = AgentHandle::new(NodeId([1; 32]), Clock::start());
    let streams = Streams::new(agent.clone());
    let role =
        Exposures::load(&home, Vec::new(), agent, streams, Arc::default(), Box::new(Untouched));
    let offers = OfferSettings::parse(&layers).unwrap();
    let role = Arc::new(role.starting_with(&home, StartServices::read(&home, &layers, &offers)));
    let first = role.restore(tokio::sync::watch::channel(()).1);
    let [Command::SetServices(listed), Command::SetDown(down)] = &first[..] else {
        panic!("{first:?}")
    };
    assert_eq!((listed.len(), listed), (1, down));

    let _server = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let mut request = requests.recv().await;
    if matches!(request, Some(Request::Query(_))) {
        request = requests.recv().await;
    }
    assert!(
        matches!(request, Some(Request::Command(Command::SetDown(down), _)) if down.is_empty())
    );
}
