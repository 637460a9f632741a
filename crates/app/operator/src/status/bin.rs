//! The content of the recycle bin, and the conditions in which it does not work as configured.

use config::keys;
use proto::operator::v1 as wire;
use recycle_bin::{Account, Ledger, Limit};
use store::Reader;
use telemetry::problems::{Problem, ProblemKind};

/// A limit is reported from this share. Entries differ in size, so the bin refuses some before it is exactly full.
const FULL_PERCENT: u128 = 95;

pub(super) fn summarize(reader: &Reader<'_>) -> wire::BinSummary {
    let ledger = Ledger::of(reader);
    let data = ledger.usage(&Account::Data);
    let networks = ledger.locations().filter(|(location, _)| !location.is_storage());
    wire::BinSummary {
        retention_seconds: recycle_bin::cell_retention(reader).unwrap_or_default().as_secs(),
        entries: ledger.usage(&Account::Store).entries,
        data_bytes: data.retained,
        addresses: networks.map(|(_, usage)| usage.retained).sum(),
        releasing_bytes: data.releasing,
    }
}

/// The size of the retained entries in the store.
pub(super) fn measure_records(reader: &Reader<'_>) -> u64 {
    Ledger::of(reader).usage(&Account::Store).retained
}

pub(super) fn find_problems(reader: &Reader<'_>) -> Vec<Problem> {
    let ledger = Ledger::of(reader);
    let is_full = |amount: u64, limit: u64| u128::from(amount) * 100 >= u128::from(limit) * FULL_PERCENT;
    // By subject, so that a project at several limits is one problem.
    let mut settings = std::collections::BTreeMap::new();
    for limit in Limit::read_all(reader) {
        let key = if limit.account == Account::Data { &keys::BIN_PROJECT_GIB } else { &keys::BIN_PROJECT_ENTRIES };
        for (project, _) in ledger.projects(&limit.account).take_while(|(_, amount)| is_full(*amount, limit.project)) {
            settings.insert(format!("project/{project}"), key.spec().name);
        }
        if is_full(ledger.usage(&limit.account).retained, limit.cell) {
            settings.insert("cell".to_owned(), keys::BIN_CELL_ENTRIES.spec().name);
        }
    }
    let full = settings.into_iter().map(|(subject, setting)| {
        let message = format!(
            "the recycle bin of the {} is full, so some deletions cannot be undone. Raise {setting}, or run `mainstay bin purge`",
            subject.replace('/', " ")
        );
        Problem::new(ProblemKind::BinFull, subject, message)
    });
    full.chain(describe_pinned(ledger.count_pinned())).collect()
}

fn describe_pinned(count: u64) -> Option<Problem> {
    let message = format!(
        "servers and volumes in the recycle bin ({count}) do not expire: an evacuation or a repair has replaced their \
         disks, or they are from a restored backup. Check `mainstay bin list`, then run `mainstay undo` or `mainstay bin purge`"
    );
    (count > 0).then(|| Problem::new(ProblemKind::BinPinned, "cell", message))
}
