//! CopyObject, and the source of a copy. Buckets share no chunks, so the bytes pass through this node.

use std::ops::Range;

use quoit_client::objects::{
    Bucket, Checksum, Condition, Object, ObjectError, Staged, Upload, Writer,
};
use quoit_gateway::objects::{Verdict, condition_of};
use quoit_gateway::{Hosted, Requester};

use super::{find, new_attributes, of_put, quoted};
use crate::address::{Address, Query};
use crate::call::Call;
use crate::checksum::{self, ALGORITHM_HEADER, Algorithm, Hasher};
use crate::date::iso;
use crate::error::{Code, Error};
use crate::payload::OBJECT_BYTES_MAX;
use crate::reply::{Outcome, Reply};
use crate::unsupported::check_version;
use crate::xml::Document;

pub(crate) const COPY_SOURCE: &str = "x-amz-copy-source";

/// The bytes that are to be copied.
pub(crate) struct Source {
    bucket: Bucket,
    object: Object,
    range: Range<u64>,
    requester: Requester,
}

pub(crate) async fn copy(call: &Call<'_>) -> Outcome {
    let (bucket, source) = (call.writable().await?, Source::find(call, None).await?);
    let is_onto_itself = (source.bucket.name(), &*source.object.key) == (bucket.name(), call.key());
    let attributes = match call.header("x-amz-metadata-directive").unwrap_or("COPY") {
        "REPLACE" => new_attributes(call)?,
        "COPY" if is_onto_itself => {
            let text = "This copy request is illegal because it is trying to copy an object to itself without changing its metadata.";
            return Err(Code::InvalidRequest.with(text));
        }
        "COPY" => source.object.info.attributes.clone(),
        _ => {
            return Err(
                Code::InvalidArgument.with("Unknown metadata directive: write COPY or REPLACE.")
            );
        }
    };
    let of_source = source.object.info.checksum.as_ref().map(|it| it.algorithm.as_str());
    let algorithm = call.header(ALGORITHM_HEADER).or(of_source).map(Algorithm::find).transpose()?;
    let mut condition = condition_of(call.headers);
    if is_onto_itself {
        // Otherwise the older bytes would undo a put or a delete that is acknowledged during the copy.
        condition.check(Some(&source.object.info))?;
        condition = Condition::unchanged(&source.object.info);
    }
    let failure = move |error| match error {
        ObjectError::ConditionFalse | ObjectError::NoObject if is_onto_itself => {
            Code::SlowDown.with("The object has changed during its copy onto itself: try again.")
        }
        error => of_put(error),
    };
    let upload = bucket.upload(call.key(), Some(source.size()))?;
    let gateway = call.gateway.clone();
    Reply::of_long_work(async move {
        let (staged, checksum) = source.stage(upload, algorithm).await?;
        let info = staged
            .publish(attributes, checksum, gateway.host().corrected_clock(), &condition)
            .await
            .map_err(failure)?;
        let mut document = Document::new("CopyObjectResult");
        document.text("ETag", quoted(info.etag)).text("LastModified", iso(info.modified));
        checksum::write_with_type(&mut document, info.checksum.as_ref());
        Ok(document)
    })
    .await
}

impl Source {
    /// Finds the source of a request, which the client must be allowed to read. `range` has the form `bytes=FIRST-LAST`.
    pub(crate) async fn find(call: &Call<'_>, range: Option<&str>) -> Result<Self, Error> {
        let named = call.header(COPY_SOURCE).unwrap_or_default();
        let (path, query) = named.split_once('?').unwrap_or((named, ""));
        check_version(Query::parse(query).get("versionId"))?;
        // Unlike in the path of a request, S3 takes a plus for a space here.
        let address = Address::of(&path.replace('+', " "), &Hosted::Elsewhere)?;
        if address.key.is_empty() {
            return Err(Code::InvalidArgument.with(
                "Copy Source must mention the source bucket and key: sourcebucket/sourcekey.",
            ));
        }
        let bucket = call.other_readable(&address.bucket).await?;
        let object = find(&bucket, &address.key).await?;
        if Verdict::of(call.headers, "x-amz-copy-source-", &object.info) != Verdict::Send {
            return Err(Error::condition_false());
        }
        let range =
            range.map_or(Ok(0..object.info.size), |range| exact_range(range, object.info.size))?;
        if range.end - range.start > OBJECT_BYTES_MAX {
            return Err(
                Code::InvalidRequest.with("One request may copy 5 GiB: use a multipart upload.")
            );
        }
        Ok(Self { bucket, object, range, requester: call.requester.clone() })
    }

    pub(crate) fn size(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// Writes the bytes as an object or a part, and returns their checksum.
    pub(crate) async fn stage(
        self,
        mut upload: Upload,
        algorithm: Option<Algorithm>,
    ) -> Result<(Staged, Option<Checksum>), Error> {
        let transfer = self.requester.transfer(Some(self.size())).await?;
        let mut reader = self.bucket.read(&self.object, self.range).await?;
        reader.set_ahead(transfer.ahead() / 2);
        upload.set_ahead(transfer.ahead() / 2);
        let (staged, hasher) = Writer::new(upload, Hasher::new(algorithm)).copy(reader).await?;
        Ok((staged, hasher.finish()))
    }
}

fn exact_range(text: &str, size: u64) -> Result<Range<u64>, Error> {
    let bounds = text.strip_prefix("bytes=").and_then(|it| it.split_once('-'));
    match bounds.and_then(|(first, last)| first.parse::<u64>().ok().zip(last.parse::<u64>().ok())) {
        Some((first, last)) if first <= last && last < size => Ok(first..last + 1),
        Some((first, last)) if first <= last => {
            Err(Code::InvalidRange.with(format!("The source has only {size} bytes.")))
        }
        _ => Err(Code::InvalidArgument
            .with("The x-amz-copy-source-range value must be of the form bytes=first-last.")),
    }
}
