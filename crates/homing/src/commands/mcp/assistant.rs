//! Reads all files of the assistant that one configuration file belongs to.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use homing_api::{ApiError, Code};
use homing_expose::import::restrictions::Settings;
use homing_expose::import::source::{self, Source};
use homing_os::env_file::{self, Variables};
use homing_os::text_file;

use super::clients::Program;

/// Claude Code keeps its history in the same file.
pub(super) const FILE_BYTES_MAX: u64 = 64 * 1_024 * 1_024;

/// Returns the assistant for whose every project a file applies.
pub(super) fn of_global_file(file: &Path) -> Option<Program> {
    let mut all = Program::value_variants().iter().copied();
    all.find(|program| program.merged_files().iter().any(|it| it == file))
}

/// Returns the assistant that reads a file, by its place.
pub(super) fn of_file(file: &Path) -> Program {
    let mut all = Program::value_variants().iter().copied();
    let of_project = || all.find(|it| it.project_files().iter().any(|name| file.ends_with(name)));
    of_global_file(file).or_else(of_project).unwrap_or_else(|| Program::of_file(file))
}

/// Lists the files that the assistant may read in these folders, the weakest first, each with its project.
fn files(program: Program, folders: &[&Path]) -> Vec<(PathBuf, Option<PathBuf>)> {
    let mut all: Vec<_> = program.settings_files().into_iter().map(|it| (it, None)).collect();
    let projects: BTreeSet<_> = folders.iter().flat_map(|folder| folder.ancestors()).collect();
    for project in projects {
        for file in program.project_files().iter().map(|name| project.join(name)) {
            if all.iter().all(|(earlier, _)| *earlier != file) {
                all.push((file, Some(project.to_owned())));
            }
        }
    }
    all
}

/// Reads the assistant's other files, for a user in the folder `here`.
pub(super) fn settings(source: &Source, here: &Path) -> Vec<Settings> {
    let read = |(file, project): (PathBuf, Option<PathBuf>)| {
        let text = text_file::read(&file, FILE_BYTES_MAX).map_err(|error| ApiError::from(&error));
        let is_absent =
            text.as_ref().map_or_else(|it| it.code == Code::NotFound, |it| it.trim().is_empty());
        let document = text.and_then(|text| source::document(&file, &text)).ok().map(|it| it.0);
        (!is_absent && file != source.file).then_some(Settings { file, project, document })
    };
    let folders = [here, source.project.as_deref().unwrap_or(here)];
    files(of_file(&source.file), &folders).into_iter().filter_map(read).collect()
}

/// Returns the variables that the assistant would run with: this shell's, and those of its settings.
pub(super) fn variables(source: &Source, settings: &[Settings], here: &Path) -> Variables {
    let mut all = Variables::new();
    if of_file(&source.file) == Program::Gemini {
        let folders = source.project.as_deref().unwrap_or(here).ancestors().map(Path::to_owned);
        let files = folders
            .chain(std::env::home_dir())
            .flat_map(|it| [it.join(".gemini/.env"), it.join(".env")]);
        let mut texts = files.filter_map(|file| text_file::read(&file, FILE_BYTES_MAX).ok());
        // Gemini CLI reads only the first, and as much of it as it understands.
        env_file::parse(&texts.next().unwrap_or_default(), &mut all).ok();
    }
    all.extend(env_file::of_process());
    let stated =
        settings.iter().filter_map(|it| it.document.as_ref()?["env"].as_object()).flatten();
    all.extend(stated.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))));
    all
}

/// Lists the servers that the assistant has in the current folder, as an import records them.
pub(super) fn entries(file: &Path) -> Vec<String> {
    let here = std::env::current_dir().unwrap_or_default();
    let others = files(of_file(file), &[&here]).into_iter().map(|it| it.0);
    let read = |file: PathBuf| {
        let text = text_file::read(&file, FILE_BYTES_MAX).ok()?;
        Source::parse(file, &text, &here).ok()
    };
    let mut all = Vec::new();
    for source in others.chain([here.join(file)]).filter_map(read) {
        let used = source
            .entries
            .iter()
            .filter(|it| it.project.as_ref().is_none_or(|it| source.is_current(it)));
        all.extend(used.map(|entry| source.origin(&entry.name)));
    }
    all
}
