//! Runs stages side by side, and prints the output of each in one piece when it ends.
//!
//! The output is in `NAME.running` until then, and in `NAME.log` afterwards.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Mutex;
use std::thread;

use anyhow::Result;

use crate::output;
use crate::report::Report;

/// Stages that run one after another.
pub struct Job<'a> {
    name: String,
    work: Box<dyn FnOnce(&mut Report) + Send + 'a>,
}

impl<'a> Job<'a> {
    pub fn new(name: &str, work: impl FnOnce(&mut Report) + Send + 'a) -> Self {
        Self { name: name.replace([' ', '/'], "-"), work: Box::new(work) }
    }

    fn run(self, logs: &Path) -> Result<Report> {
        let mut report = Report::default();
        let [running, log] =
            ["running", "log"].map(|end| logs.join(&self.name).with_extension(end));
        output::redirect(File::create(&running)?, || (self.work)(&mut report));
        fs::rename(running, &log)?;
        let log = fs::read(log)?;
        std::io::stdout().lock().write_all(&log)?;
        report.read_log(&String::from_utf8_lossy(&log));
        Ok(report)
    }
}

/// Starts the jobs in order, `width` at a time, with their output in the folder `logs`.
pub fn run(jobs: Vec<Job<'_>>, width: usize, logs: &Path) -> Result<Report> {
    fs::create_dir_all(logs)?;
    let queue = Mutex::new(jobs.into_iter());
    let next = || queue.lock().expect("nothing panics under this lock").next();
    let work = || -> Result<Report> {
        let mut report = Report::default();
        while let Some(job) = next() {
            report.append(job.run(logs)?);
        }
        Ok(report)
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..width).map(|_| scope.spawn(work)).collect();
        let mut report = Report::default();
        for worker in workers {
            report.append(worker.join().expect("a stage panicked")?);
        }
        Ok(report)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;
    use crate::output::say;
    use crate::tally::Tally;

    #[test]
    fn jobs_overlap_and_keep_their_output_apart() {
        let logs = std::env::temp_dir().join(format!("xtask-logs-{}", std::process::id()));
        let barrier = &Barrier::new(2);
        let job = |name: &'static str| {
            Job::new(name, move |report| {
                say!("{name} begins");
                barrier.wait();
                say!("{name} ends");
                report.part(name, || Ok(Tally::one(name == "a")));
            })
        };
        let report = run(vec![job("a"), job("b")], 2, &logs).unwrap();
        assert_eq!(report.total(false).to_string(), "1 passed, 1 failed, 0 skipped");
        assert_eq!(fs::read_to_string(logs.join("b.log")).unwrap(), "b begins\nb ends\n\n== b\n");
        fs::remove_dir_all(logs).unwrap();
    }
}
