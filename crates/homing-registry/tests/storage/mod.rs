//! Runs the storage suite on SQLite and, if available, PostgreSQL.
//!
//! `HOMING_TEST_POSTGRES` gives a server URL. Otherwise a private cluster is started from the
//! installed binaries; without those, the PostgreSQL tests print `SKIPPED`.

mod backend;
mod browse;
mod crash;
mod fixtures;
mod keys;
mod lists;
mod order;
mod postgres_only;
mod postgres_proxies;
mod postgres_server;
mod race;
mod search;
mod sqlite_only;
mod writes;

/// Generates a test per backend for each function.
macro_rules! on_both {
    ($($module:ident :: $name:ident),* $(,)?) => {
        mod sqlite {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                let backend = crate::storage::backend::sqlite();
                crate::storage::$module::$name(backend.storage.clone()).await;
                backend.check().await;
            })*
        }
        mod postgres {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                let Some(backend) =
                    crate::storage::postgres_server::storage(stringify!($name)).await else { return };
                crate::storage::$module::$name(backend).await;
            })*
        }
    };
}

on_both! {
    writes::a_registration_comes_back_as_it_was,
    writes::a_newer_record_replaces_and_an_older_does_not,
    writes::the_same_record_twice_changes_nothing,
    writes::of_two_with_one_sequence_the_smaller_digest_is_served,
    writes::a_tombstone_outlives_what_it_withdraws,
    writes::an_expired_entity_leaves_a_floor_against_replays,
    writes::a_sequence_above_the_maximum_is_rejected,
    browse::sorted_pages_list_every_match_once,
    browse::summaries_identify_stored_records,
    writes::an_agent_whose_clock_once_ran_ahead_can_register,
    writes::expired_and_future_records_are_rejected,
    writes::a_card_is_kept_only_if_the_record_names_it,
    writes::a_renewal_without_a_card_keeps_the_listing,
    writes::heartbeats_only_rise,
    writes::the_journal_has_each_entity_once_at_its_last_change,
    keys::a_later_generation_wins_and_is_remembered,
    keys::a_retirement_is_final_however_late_it_arrives,
    lists::history_is_newest_first_bounded_and_paged,
    lists::pages_are_stable_while_others_register,
    lists::a_foreign_cursor_is_refused,
    lists::pages_obey_their_filter,
    lists::names_and_addresses_find_their_entities,
    lists::changes_have_numbers_that_rise,
    lists::categories_and_tags_are_counted,
    lists::totals_count,
    search::hits_report_the_matching_fields,
    search::important_fields_rank_higher,
    search::filters_restrict,
    search::query_operators_are_treated_as_text,
    search::a_changed_listing_is_found_by_its_new_words_only,
    search::the_last_word_matches_as_a_prefix,
    search::search_falls_back_to_any_word,
    search::pages_of_hits_neither_overlap_nor_skip,
    search::expired_and_withdrawn_entities_are_not_found,
    search::other_scripts_are_found,
    race::the_highest_of_a_hundred_writers_wins,
    race::changes_are_seen_in_their_order_by_a_reader,
    race::an_import_and_single_writes_agree,
    order::any_order_ends_in_the_same_state,
}
