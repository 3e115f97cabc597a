//! Tests the role without a node; the test answers in place of the driver.

use homing_core::Answer;

use super::*;
use crate::handles::agent::Request;
use crate::primitives::clock::Clock;

#[tokio::test]
async fn an_exposed_service_is_saved_before_it_is_announced() {
    let dir = tempfile::tempdir().unwrap();
    let home = Home::at(dir.path());
    let (agent, mut requests, _status) = AgentHandle::new(NodeId([1; 32]), Clock::start());
    let [configured, name]: [Service; 2] = ["api", "docs"].map(|name| name.parse().unwrap());
    let streams = Streams::new(agent.clone());
    let role = Exposures::load(&home, vec![configured.clone()], agent, streams, Arc::default());
    let request = ExposeRequest {
        target: Target::Directory { path: dir.path().into() },
        name: Some(name.clone()),
        mode: Mode::Http,
        keep_host: false,
        unlisted: false,
    };
    let driver = async {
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
