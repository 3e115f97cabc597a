//! Tests which changes the lists accept, on crates of a few lines.

use super::*;

const NODE: &str = "crates/homing-node/src/lib.rs";

fn file(path: &str, text: &str) -> File {
    File { path: path.into(), text: text.into() }
}

fn list(code: &str) -> String {
    Comparison::of(&[file(NODE, code)]).unwrap().updated_list("homing-node")
}

/// Returns a node whose code is `after` and whose list was made from `before`.
fn changed(before: &str, after: &str) -> Vec<File> {
    vec![file(NODE, after), file(&list_path("homing-node"), &list(before))]
}

#[test]
fn only_what_a_program_can_name_is_listed() {
    let code = "
        mod inner {
            #[derive(Clone)] pub struct A { pub x: std::vec::Vec<u8>, y: u8 }
            pub struct Unreachable;
            impl From<Unreachable> for A {}
            impl From<A> for String {}
        }
        pub use inner::A;
        impl A {
            pub async fn run(&mut self, name: &str) -> Option<Self> {}
            pub(crate) fn narrow() {}
            #[doc(hidden)] pub fn hidden() {}
            #[cfg(test)] pub fn fake() {}
        }";
    let expected = [
        "homing_node::A: impl Clone",
        "homing_node::A: impl From<A> for String",
        "homing_node::A: struct",
        "homing_node::A::run: async fn(&mut self, &str) -> Option<A>",
        "homing_node::A::x: field Vec<u8>",
    ];
    assert_eq!(list(code).lines().collect::<Vec<_>>(), expected);
}

#[test]
fn moving_code_to_another_crate_changes_nothing() {
    let before = "pub mod a { pub struct A(u8); impl A { pub fn f(self, x: Self) {} } }";
    let mut files = changed(before, "pub mod a { pub use homing_home::b::A; }");
    let root = "pub mod b; use b::A as B; impl b::A { pub fn f(mut self, y: crate::B,) {} }";
    files.push(file("crates/homing-home/src/lib.rs", root));
    let module = "pub struct A(#[doc(hidden)] pub u8); pub struct Internal;";
    files.push(file("crates/homing-home/src/b.rs", module));
    assert_eq!(Comparison::of(&files).unwrap().differences(), [""; 0]);
}

#[test]
fn breaking_changes_and_new_exhaustive_structs_are_refused() {
    for (before, after) in [
        ("pub fn f() {}", "fn f() {}"),
        ("pub fn f(x: u8) {}", "pub fn f(x: u16) {}"),
        ("#[derive(Clone)] pub struct A;", "pub struct A;"),
        ("pub struct A;", "#[non_exhaustive] pub struct A;"),
        ("pub struct A { pub x: u8 }", "pub struct A { pub x: u8, pub y: u8 }"),
        ("pub struct A { pub x: u8 }", "pub struct A { pub x: u8, y: u8 }"),
        ("pub enum A { X }", "pub enum A { X, #[doc(hidden)] Y }"),
        ("pub enum A { X(u8) }", "pub enum A { X(u8, u8) }"),
        ("pub trait A {}", "pub trait A { fn f(); }"),
        ("pub trait A {}", "pub trait A: Send {}"),
        ("", "pub struct A { pub x: u8 }"),
    ] {
        let files = changed(before, after);
        assert!(!Comparison::of(&files).unwrap().refusals().is_empty(), "{after}");
    }
}

#[test]
fn additions_are_reported_until_they_are_listed() {
    for (before, after) in [
        ("", "#[non_exhaustive] pub struct A { pub x: u8 }"),
        ("pub struct A { x: u8 }", "pub struct A { x: u8, pub y: u8 }"),
        ("#[non_exhaustive] pub enum A { X }", "#[non_exhaustive] pub enum A { X, Y }"),
        ("pub trait A {}", "pub trait A { fn f() {} }"),
        ("pub struct A;", "pub struct A; pub mod b { pub use super::A; }"),
    ] {
        let files = changed(before, after);
        let comparison = Comparison::of(&files).unwrap();
        assert_eq!(comparison.refusals(), [""; 0]);
        assert!(comparison.differences().concat().contains("cargo xtask public-names"), "{after}");
        let list = file(&list_path("homing-node"), &comparison.updated_list("homing-node"));
        assert_eq!(Comparison::of(&[file(NODE, after), list]).unwrap().differences(), [""; 0]);
    }
}

#[test]
fn a_listed_name_stays_listed_when_it_is_hidden() {
    let files = changed("pub fn f() {}", "#[doc(hidden)] pub fn f() {}");
    let comparison = Comparison::of(&files).unwrap();
    assert_eq!(comparison.differences(), [""; 0]);
    assert_eq!(comparison.updated_list("homing-node"), "homing_node::f: fn()\n");
}

#[test]
fn globs_may_form_a_cycle_and_yield_to_explicit_names() {
    let code = "mod a { pub use super::*; pub fn f() {} pub fn g() {} }
        pub use a::*; pub fn f(x: u8) {}";
    assert_eq!(list(code), list("pub fn f(x: u8) {} pub fn g() {}"));
}

#[test]
fn a_function_is_exported_without_a_private_module_of_its_name() {
    let code = "mod a { mod f { pub fn f() {} } pub use f::f; } pub use a::f;";
    assert_eq!(list(code), list("pub fn f() {}"));
}

#[test]
fn items_from_macros_are_listed_like_written_ones() {
    let code = "
        macro_rules! method {
            ($name:ident(..)) => {};
            ($name:ident($($input:ty),*)) => { pub fn $name($(_: $input),*) {} };
        }
        macro_rules! table {
            ($owner:ident: $($name:ident $inputs:tt),+ $(,)?) => {
                pub struct $owner;
                $(impl $crate::$owner { method! { $name $inputs } })+
            };
        }
        table!(A: f(Result<u8, u16>, bool), g(..), h(),);";
    let written = "pub struct A; impl A { pub fn f(a: Result<u8, u16>, b: bool) {} pub fn h() {} }";
    assert_eq!(list(code), list(written));
}

#[test]
fn code_that_cannot_be_read_is_an_error() {
    for code in ["pub fn {", "mod missing;", "macro_rules! m { (a) => {} } m!(b);"] {
        assert!(Comparison::of(&[file(NODE, code)]).is_err(), "{code}");
    }
}

#[test]
fn a_header_states_the_right_status() {
    let internal = "//! A crate. This crate\n//! is internal: it may change.\n";
    assert!(header_finding(&file("crates/homing-core/src/lib.rs", internal)).is_none());
    assert!(header_finding(&file(NODE, internal)).is_some());
    assert!(header_finding(&file("crates/homing/src/main.rs", "//! A program.\n")).is_some());
}
