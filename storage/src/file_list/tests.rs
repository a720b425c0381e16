use proptest::prelude::*;

use super::*;

/// A file of this size whose keys fill a range of tokens.
pub(crate) fn piece(number: u64, range: KeyRange, bytes: u64) -> Piece {
    let end = Border::START.tokens_until(&range.end);
    let (first, last) = (range.start.clone(), Border::of_token((end - 1) as u64));
    let file = ListedFile {
        number,
        checksum: 7,
        bytes,
        block_bytes: 4_096,
        first,
        last,
        blobs: BlobShares::default(),
    };
    Piece { file: Arc::new(file), range }
}

/// A list with one table file, which points to these bytes of the blob files from number 100 on. Each blob file has 1,000 bytes.
pub(crate) fn list_with_blobs(table_bytes: u64, live: &[u64]) -> FileList {
    let mut piece = piece(0, sixteenths(0, 16), table_bytes);
    let shares = &mut Arc::make_mut(&mut piece.file).blobs;
    (100..).zip(live).for_each(|(number, bytes)| shares.add(number, *bytes));
    let mut list = FileList::of_shared(Family::of_runs(vec![vec![piece]]));
    list.update_blobs((100..110).map(|number| (number, ListedBlob { checksum: 8, bytes: 1_000 })));
    list
}

/// The range between two sixteenths of the ring.
pub(crate) fn sixteenths(from: u64, to: u64) -> KeyRange {
    let border = |at: u64| if at == 16 { Border::END } else { Border::of_token(at << 60) };
    border(from)..border(to)
}

/// The numbers of the files that a get of a key in this sixteenth looks into, the oldest first.
fn stack(list: &Family, at: u64) -> Vec<u64> {
    let key = (at << 60 | 5).to_be_bytes();
    list.runs().iter().filter_map(|run| Some(run.pieces[run.index_of(&key)?].file.number)).collect()
}

/// A family after these flushes (`None`) and merges, and the ages and files that each sixteenth must then have.
fn after(steps: &[Option<[u64; 4]>]) -> (Family, [Vec<(u64, u64)>; 16]) {
    let (mut list, mut model) = (Family::default(), <[Vec<(u64, u64)>; 16]>::default());
    for (number, step) in (0..).zip(steps) {
        let Some([one, other, young, old]) = *step else {
            list.add_flush(vec![piece(number, sixteenths(0, 16), 100)]);
            model.iter_mut().for_each(|stack| stack.push((list.newest_age(), number)));
            continue;
        };
        let (from, to) = (one.min(other), one.max(other) + 1);
        let [young, old] = [young, old].map(|age| age % (list.newest_age() + 1));
        let ages = young.min(old)..=young.max(old);
        // Every fourth merge leaves nothing.
        let written = (number % 4 != 0).then(|| piece(number, sixteenths(from, to), 100));
        for stack in &mut model[from as usize..to as usize] {
            stack.retain(|(age, _)| !ages.contains(age));
            stack.extend(written.iter().map(|_| (*ages.start(), number)));
            stack.sort_unstable();
        }
        list.add_merge(&sixteenths(from, to), ages, Vec::from_iter(written));
    }
    (list, model)
}

fn steps() -> impl Strategy<Value = Vec<Option<[u64; 4]>>> {
    prop::collection::vec(prop::option::of(prop::array::uniform4(0..16_u64)), 0..30)
}

proptest! {
    #[test]
    fn a_merge_replaces_exactly_its_keys_and_ages(steps in steps()) {
        let (list, model) = after(&steps);
        for (at, expected) in (0..).zip(&model) {
            let numbers: Vec<u64> = expected.iter().map(|(_, number)| *number).collect();
            prop_assert_eq!(stack(&list, at), numbers);
        }
        let is_used = |number: &u64| model.iter().flatten().any(|(_, it)| it == number);
        prop_assert!(list.files().keys().all(is_used), "a file leaves with its last piece");
    }

    #[test]
    fn a_mask_takes_exactly_its_keys_out_of_all_runs(steps in steps(), masked: [bool; 16]) {
        let (mut family, model) = after(&steps);
        let ranges = (0..16).filter(|at| masked[*at as usize]).map(|at| sixteenths(at, at + 1));
        family.mask(&ranges.collect::<Vec<_>>());
        for ((at, expected), is_masked) in (0..).zip(&model).zip(masked) {
            let numbers = expected.iter().map(|(_, number)| *number).filter(|_| !is_masked);
            prop_assert_eq!(stack(&family, at), numbers.collect::<Vec<_>>());
        }
        let list = FileList::of_shared(family);
        prop_assert_eq!(FileList::decode(&list.encode()), Ok(list));
    }

    #[test]
    fn a_list_reads_back_and_any_damage_is_noticed(steps in steps(), place: usize, bit in 0..8_u8) {
        let mut list = FileList::of_shared(after(&steps).0);
        list.add_family(TableId(3));
        let own = list.family_mut(FamilyId::Table(TableId(3))).unwrap();
        own.add_flush(vec![piece(99, sixteenths(0, 16), 100)]);
        list.mask(&Mask { table: TableId(3), ranges: vec![sixteenths(2, 3)] }, Sequence(9));
        let mut bytes = list.encode();
        prop_assert_eq!(FileList::decode(&bytes), Ok(list));
        let place = place % bytes.len();
        prop_assert_eq!(FileList::decode(&bytes[..place]), Err(ListError::Damaged));
        bytes[place] ^= 1_u8 << bit;
        prop_assert_eq!(FileList::decode(&bytes), Err(ListError::Damaged));
        crate::decoding::file_lists(&bytes[..bytes.len() - 8]);
    }

    #[test]
    fn a_list_keeps_the_blob_files_in_use_and_reads_back(
        live in prop::collection::vec(1..1_000_u64, 0..13),
        place: usize,
        noise: u8,
    ) {
        let list = list_with_blobs(10, &live);
        prop_assert_eq!(list.blobs().len(), live.len().min(10));
        let mut bytes = list.encode();
        prop_assert_eq!(FileList::decode(&bytes), Ok(list));
        bytes.truncate(bytes.len() - 8);
        let place = place % bytes.len();
        crate::decoding::file_lists(&bytes[..place]);
        bytes[place] ^= noise;
        crate::decoding::file_lists(&bytes);
    }

    #[test]
    fn borders_have_the_order_of_their_keys(one: Vec<u8>, other: Vec<u8>, token: u64, zeros in 0..64) {
        prop_assert_eq!(Border::before(&one).cmp(&Border::before(&other)), one.cmp(&other));
        prop_assert_eq!(Border::before(&one).is_after(&other), other < one);
        prop_assert!(Border::END.is_after(&one) && !Border::START.is_after(&one));
        let token = token << zeros;
        let is_before = crate::layout::token_of(&one).0 < token;
        prop_assert_eq!(Border::of_token(token).is_after(&one), is_before);
    }

    #[test]
    fn the_estimates_of_the_parts_of_a_file_add_up(
        mut keys in prop::collection::vec(prop::collection::vec(0..3_u8, 0..14), 4),
    ) {
        keys.sort();
        let [first, one, other, last] = [0, 1, 2, 3].map(|at| Border::before(&keys[at]));
        let blobs = BlobShares::default();
        let file = ListedFile { number: 0, checksum: 0, bytes: 100, block_bytes: 1, first, last, blobs };
        let borders = [Border::START, one, other, Border::END];
        let parts = [0, 1, 2].map(|at| file.bytes_between(&borders[at], &borders[at + 1]));
        prop_assert!(parts.iter().all(|part| *part >= 0.0), "{parts:?}");
        prop_assert!((parts.iter().sum::<f64>() - 100.0).abs() < 1e-9, "{parts:?}");
    }
}

#[test]
fn a_list_has_not_changed_its_bytes() {
    let (first, last) = (Border::before(b"a"), Border::before(b"bc"));
    let file = ListedFile {
        number: 9,
        checksum: 7,
        bytes: 300,
        block_bytes: 20,
        first,
        last,
        blobs: BlobShares::default(),
    };
    let mut list = FileList { generation: 2, sequence: Sequence(5), ..FileList::default() };
    let piece = Piece { file: Arc::new(file), range: Border::START..Border::END };
    list.family_mut(FamilyId::Shared).unwrap().add_flush(vec![piece]);
    list.add_family(TableId(4));
    list.masked = Sequence(6);
    let word = |number: u64| number.to_le_bytes();
    let one = &[1, 0, 0, 0][..];
    let head = [&b"QTFILES\x01"[..], &word(2), &word(5), &word(6), &word(1)].concat();
    let keys = b"\x01\0\0\0a\x02\0\0\0bc";
    let files = [one, &word(9), &word(7), &word(0), &word(300), &word(20), keys].concat();
    let runs = [one, &word(1), one, &word(9), &[0; 4], &[0xff; 4]].concat();
    let tables = [one, &[4, 0, 0, 0], &[0; 4], &word(0), &[0; 4], &[0; 4]].concat();
    let sealed = |mut bytes: Vec<u8>| {
        bytes.extend(word(xxhash_rust::xxh3::xxh3_64(&bytes)));
        bytes
    };
    assert_eq!(list.encode(), sealed([head, files, runs, tables].concat()));
    assert_eq!(FileList::decode(&sealed(b"QTFILES\x04".to_vec())), Err(ListError::Newer(4)));
}

#[test]
fn a_list_with_blob_files_has_not_changed_its_bytes() {
    let words = |all: &[u64]| Vec::from_iter(all.iter().flat_map(|word| word.to_le_bytes()));
    let one = &[1, 0, 0, 0][..];
    let head = [&b"QTFILES\x02"[..], &words(&[0, 0, 0, 1 << 21])].concat();
    let files =
        [one, &words(&[0, 7, 0, 10, 4_096, 8 << 32, u64::MAX]), one, &words(&[100, 500])].concat();
    let runs = [one, &words(&[0]), one, &words(&[0]), &[0; 4], &[0xff; 4]].concat();
    let blobs = [one, &words(&[100, 8, 0, 1_000])].concat();
    let bytes = [head, files, runs, vec![0; 4], blobs].concat();
    let old = [&bytes[..], &words(&[xxhash_rust::xxh3::xxh3_64(&bytes)])].concat();
    let mut list = FileList::decode(&old).unwrap();
    list.update_blobs([]);
    assert_eq!(list.encode(), old);
    // A new blob file changes the format.
    list.update_blobs([(101, ListedBlob { checksum: 0, bytes: 1 })]);
    assert_eq!(list, list_with_blobs(10, &[500]));
    let encoded = list.encode();
    assert_eq!(encoded[..encoded.len() - 8], [b"QTFILES\x03", &bytes[8..]].concat());
}
