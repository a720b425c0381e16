//! The thread that saves small documents, such as the cluster record and this node's vote.

use std::sync::Arc;
use std::sync::mpsc::Receiver;

use quoit_core::Spent;
use quoit_storage::disk::Disk;
use tokio::sync::mpsc::UnboundedSender;

use super::requests::{Answered, Answers, Request, Requests, us_between};
use crate::clock::Clock;

/// Saves documents in the order of their requests, until the last sender of the channel is dropped.
pub(super) fn save_loop(
    disk: &Arc<dyn Disk>,
    clock: &Clock,
    incoming: &Receiver<Requests>,
    answers: &UnboundedSender<Answers>,
) {
    for Request { tag, request, sent_at, .. } in incoming.iter().flatten() {
        let began = clock.instant();
        let answer = request.save(disk);
        let (waited_us, committed_us) =
            (us_between(sent_at, began), us_between(began, clock.instant()));
        let spent = Some(Spent::Write { waited_us, merged_us: 0, committed_us });
        // If the event loop has ended, the remaining documents are saved nevertheless.
        let _ = answers.send(vec![Answered { tag, answer, spent }]);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use bytes::Bytes;
    use quoit_core::event::{CoreTask, StorageAnswer, StorageRequest, Tag};
    use quoit_storage::small_file::SmallFile;
    use quoit_storage::twin::disk::TwinDisk;
    use tokio::sync::mpsc::unbounded_channel;

    use super::super::requests::take_documents;
    use super::*;

    fn request(request: StorageRequest) -> Request {
        let sent_at = quoit_core::Instant(0);
        Request { tag: Tag::Core(CoreTask::Vote), request, until: None, sent_at }
    }

    fn save(text: &'static str) -> Request {
        let bytes = Bytes::from_static(text.as_bytes());
        request(StorageRequest::Save { name: "vote", bytes })
    }

    #[test]
    fn all_documents_are_saved_in_order_before_the_thread_ends() {
        let twin = TwinDisk::new(1);
        let disk: Arc<dyn Disk> = Arc::new(twin.clone());
        let (documents, incoming) = channel();
        let (answers, mut answered) = unbounded_channel();
        documents.send(vec![save("first"), save("second")]).unwrap();
        documents.send(vec![save("third")]).unwrap();
        drop(documents);
        twin.fail_syncs(1);
        save_loop(&disk, &Clock::new(0), &incoming, &answers);
        let mut is_saved = Vec::new();
        while let Ok(answers) = answered.try_recv() {
            let result = |answered: &Answered| answered.answer == StorageAnswer::Saved(Ok(()));
            is_saved.extend(answers.iter().map(result));
        }
        assert_eq!(is_saved, [false, true, true], "a failure does not end the thread");
        let saved = SmallFile::new(disk, "vote").load().unwrap().unwrap();
        assert_eq!(saved.bytes, "third");
    }

    #[test]
    fn a_document_takes_the_space_of_the_spare_segment_on_a_full_disk() {
        let twin = TwinDisk::new(1);
        let disk: Arc<dyn Disk> = Arc::new(twin.clone());
        disk.create_directory("log").unwrap();
        disk.create("log/spare").unwrap().allocate(4_096).unwrap();
        twin.limit(Some(twin.used_bytes()));
        assert_eq!(save("first").request.save(&disk), StorageAnswer::Saved(Ok(())));
    }

    #[test]
    fn documents_leave_the_other_requests_in_their_order() {
        let lease =
            |time| request(StorageRequest::ExtendLease { lease: quoit_ring::HybridTime(time) });
        let mut writes = vec![lease(1), save("first"), lease(2), save("second")];
        let documents = take_documents(&mut writes);
        let requests = |requests: Requests| -> Vec<StorageRequest> {
            requests.into_iter().map(|request| request.request).collect()
        };
        assert_eq!(requests(documents), requests(vec![save("first"), save("second")]));
        assert_eq!(requests(writes), requests(vec![lease(1), lease(2)]));
    }
}
