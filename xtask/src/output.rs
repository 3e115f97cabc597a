//! Sends a stage's output to the terminal, or to a file while stages run side by side.

use std::cell::RefCell;
use std::fs::File;
use std::io::Write;
use std::process::Stdio;

thread_local! {
    static LOG: RefCell<Option<File>> = const { RefCell::new(None) };
}

/// Works like `println!`, but follows [`redirect`].
macro_rules! say {
    ($($argument:tt)*) => { $crate::output::line(&format!($($argument)*)) };
}
pub(crate) use say;

/// Writes one line.
pub fn line(text: &str) {
    LOG.with_borrow_mut(|log| match log {
        Some(file) => file.write_all(format!("{text}\n").as_bytes()).expect("the log is writable"),
        None => println!("{text}"),
    });
}

/// Returns the standard error for a child process.
pub fn stderr() -> std::io::Result<Stdio> {
    LOG.with_borrow(|log| log.as_ref().map_or(Ok(Stdio::inherit()), |f| Ok(f.try_clone()?.into())))
}

/// Runs `work` with this thread's output going to `file`.
pub fn redirect<T>(file: File, work: impl FnOnce() -> T) -> T {
    LOG.set(Some(file));
    let result = work();
    LOG.set(None);
    result
}
