//! Records when a home's database began, because it knows nothing of what happened before.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::time::UNIX_EPOCH;

use homing_types::Wall;
use serde_json::{Value, json};

use crate::home::Home;

/// The file `origin.json`.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// When the database was created or copied back.
    pub since: Wall,
    /// Whether the key was made with it, so that no earlier host has used that key.
    pub is_first: bool,
}

impl Origin {
    /// Reads the note for a database that has been opened, or writes one if it is another database.
    #[must_use]
    pub fn of(home: &Home, now: Wall, is_key_new: bool, is_store_new: bool) -> Self {
        let metadata = std::fs::metadata(home.database()).ok();
        let born =
            metadata.as_ref().and_then(|file| file.created().ok()?.duration_since(UNIX_EPOCH).ok());
        let born = Wall(0).after(born.unwrap_or_default());
        // A copy differs in these.
        let file = json!([metadata.map(|file| file.ino()), born.0]);

        let path = home.dir().join("origin.json");
        let noted = std::fs::read(&path)
            .ok()
            .and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
        let marks = Marks::in_home(home);
        let origin = match noted {
            Some(noted) if noted["file"] == file && !is_store_new && !marks.has_earlier() => {
                let since = noted["since_ms"].as_u64().map_or(born, Wall);
                marks.renew();
                return Self { since, is_first: noted["first"] == true };
            }
            // An earlier release wrote no note.
            None if !is_store_new => Self { since: born, is_first: is_key_new },
            _ => Self { since: now, is_first: is_key_new },
        };

        let note = json!({"file": file, "since_ms": origin.since.0, "first": is_key_new});
        // A daemon must start on a full disk. Its next start tries again.
        if homing_os::disk::replace_file(&path, note.to_string().as_bytes()).is_ok() {
            marks.renew();
        }
        origin
    }
}

/// The empty file `.start-N`, which each start renames. A backup that is copied over the home leaves
/// the database the same file, but brings an earlier mark back.
struct Marks<'a> {
    home: &'a Home,
    numbers: BTreeSet<u64>,
}

impl<'a> Marks<'a> {
    const PREFIX: &'static str = ".start-";

    fn in_home(home: &'a Home) -> Self {
        let files = std::fs::read_dir(home.dir()).into_iter().flatten().flatten();
        let numbers = files.filter_map(|it| {
            it.file_name().to_str()?.strip_prefix(Self::PREFIX)?.parse::<u64>().ok()
        });
        Self { home, numbers: numbers.collect() }
    }

    fn has_earlier(&self) -> bool {
        self.numbers.len() > 1
    }

    fn renew(&self) {
        let path = |number: u64| self.home.dir().join(format!("{}{number}", Self::PREFIX));
        let Some(last) = self.numbers.last() else {
            let _ = homing_os::disk::replace_file(&path(0), b"");
            return;
        };
        for number in &self.numbers {
            let _ = std::fs::rename(path(*number), path(last.wrapping_add(1)));
        }
    }
}
