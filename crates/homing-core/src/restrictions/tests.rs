use super::*;

const ME: NodeId = NodeId([1; 32]);

fn service(number: usize) -> Service {
    format!("s{number}").parse().unwrap()
}

/// Starts a run that has `marks` in its store, and a requirement on its first `count` services.
fn run(marks: &[u8], count: usize, requirement: &str) -> Restrictions {
    let mut run = Restrictions::new(ME, marks, Wall(1));
    for number in 0..count {
        run.load_service(&service(number), &requirement.parse().unwrap());
    }
    run
}

#[test]
fn any_number_of_requirements_stays_closed_until_the_home_has_them() {
    for count in 1..3 * MARKS_MAX {
        let marks = run(&[], count, "tdx").marks();
        assert!(marks.len() <= MARKS_MAX * MARK_BYTES);
        assert_eq!(run(&marks, count, "tdx").lost_count(), 0);
        assert!(run(&marks, count, "tpm").has_lost_service(&service(0)));
        let mut redeclared = run(&marks, count, "tdx");
        redeclared.declare_service(&service(0), None);
        assert_eq!(redeclared.lost_count(), 0);
        for copied in 0..count {
            let carried = run(&marks, copied, "tdx").marks();
            let mut restarted = run(&carried, copied, "tdx");
            restarted.declare_service(&service(count), None);
            assert!((copied..count).all(|number| restarted.has_lost_service(&service(number))));
            assert_eq!(run(&carried, count, "tdx").lost_count(), 0);
            restarted.decide_service(&ALL.parse().unwrap(), None);
            assert_eq!(restarted.lost_count(), 0);
        }
    }
}

#[test]
fn a_decision_of_this_run_outranks_a_record_that_arrives_later() {
    let mut moved = run(&[], 0, "tdx");
    moved.decide_service(&service(0), None);
    moved.inherit(&run(&[], 2, "tdx").marks(), Wall(9));
    assert_eq!([0, 1, 2].map(|it| moved.has_lost_service(&service(it))), [false, true, false]);
}

#[test]
fn a_setting_is_lost_by_a_move_and_not_by_its_removal() {
    let (mut old, mut moved) = (run(&[], 0, "tdx"), run(&[], 0, "tdx"));
    old.decide_setting(MESH_ONLY, true);
    assert!(adds_to(&moved.marks(), &old.marks()));
    assert!(!run(&old.marks(), 0, "tdx").has_lost_setting(MESH_ONLY));
    moved.inherit(&old.marks(), Wall(1));
    assert!(!adds_to(&old.marks(), &moved.marks()));
    let mut restarted = run(&moved.marks(), 0, "tdx");
    assert!(restarted.has_lost_setting(MESH_ONLY));
    restarted.decide_setting(MESH_ONLY, false);
    assert!(restarted.marks().is_empty());
}
