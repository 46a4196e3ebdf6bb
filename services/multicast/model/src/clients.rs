//! The clients. Each one is an author that waits for its last post to be confirmed before it sends
//! another.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use multicast_protocol::{Notification, Post, PostId, ViewId};
use protocol::NodeId;
use simulator::{Call, Run, Stop};

use crate::MulticastModel;

/// The number of authors whose retries a node can detect.
const CLIENTS_LIMIT: u64 = 1_000;

/// A client's last post, until it is confirmed.
pub(crate) struct Unconfirmed {
    post: Post,
    /// The latest view that had confirmed any post when this one was first sent.
    pub(crate) primary: ViewId,
    /// The node that has the post, and since when. `None` if that node has rejected it.
    pub(crate) attempt: Option<(NodeId, Duration)>,
}

#[derive(Default)]
pub(crate) struct Clients {
    /// All posts of each client.
    posts: BTreeMap<u64, Vec<Post>>,
    pub(crate) unconfirmed: BTreeMap<u64, Unconfirmed>,
    pub(crate) retries: u64,
}

impl Clients {
    /// The number of a client that has sent nothing.
    pub(crate) fn unused(&self) -> u64 {
        self.posts.last_key_value().map_or(1, |(last, _)| last + 1)
    }

    /// Whether any client has sent a post.
    pub(crate) fn has_begun(&self) -> bool {
        !self.posts.is_empty()
    }

    /// Returns the next post of a client.
    pub(crate) fn send(
        &mut self,
        call: Call,
        author: u64,
        words: &[&str],
        primary: ViewId,
    ) -> Result<Post> {
        ensure!(author <= CLIENTS_LIMIT, "the client number must be at most {CLIENTS_LIMIT}");
        ensure!(
            !self.unconfirmed.contains_key(&author),
            "client {author} has an unconfirmed post; use 'client {author} retry' first"
        );
        let posts = self.posts.entry(author).or_default();
        let sequence = posts.len() as u64 + 1;
        let post = Post { author, sequence, name: String::new(), texts: vec![words.join(" ")] };
        posts.push(post.clone());
        let attempt = Some((call.node, call.now));
        self.unconfirmed.insert(author, Unconfirmed { post: post.clone(), primary, attempt });
        Ok(post)
    }

    /// Returns the unconfirmed post of a client.
    pub(crate) fn retry(&mut self, call: Call, author: u64) -> Result<Post> {
        let last = self.unconfirmed.get_mut(&author).context("this client has nothing to retry")?;
        last.attempt = Some((call.node, call.now));
        self.retries += 1;
        Ok(last.post.clone())
    }

    pub(crate) fn has_sent(&self, post: &Post) -> bool {
        let posts = self.posts.get(&post.author);
        posts.and_then(|posts| posts.get((post.sequence as usize).checked_sub(1)?)) == Some(post)
    }

    /// The post with this id, if its client still waits for it.
    pub(crate) fn waiting_for(&self, id: PostId) -> Option<&Unconfirmed> {
        self.unconfirmed.get(&id.author).filter(|last| last.post.id() == id)
    }

    pub(crate) fn on_notification(&mut self, node: NodeId, notification: &Notification) {
        if let Notification::Confirmed(id) = notification
            && self.waiting_for(*id).is_some()
        {
            self.unconfirmed.remove(&id.author);
        } else if let Notification::Rejected(id) | Notification::Busy(id) = notification
            && let Some(last) = self.unconfirmed.get_mut(&id.author)
        {
            last.attempt.take_if(|(at, _)| *at == node && last.post.id() == *id);
        }
    }
}

/// Sends a text through a node, and returns whether it is delivered by the deadline.
///
/// A view can include only one end of a broken link, and nobody can tell which end is at fault. So
/// if such a node rejects the text, the client tries the other nodes, as the real client does.
pub(crate) fn serve(
    run: &mut Run<MulticastModel>,
    first: NodeId,
    deadline: Duration,
) -> Result<bool, Stop> {
    let cluster = run.cluster();
    let is_cut = |node: &NodeId| {
        cluster.is_partitioned(first, *node) || cluster.is_partitioned(*node, first)
    };
    let mut others = cluster.members();
    let may_fail_over = others.iter().any(is_cut);
    others.retain(|node| may_fail_over && *node != first && !is_cut(node));

    let author = run.model().clients.unused();
    let post = PostId { author, sequence: 1 };
    let mut words = format!("client {author} send hello");
    for node in [first].into_iter().chain(others) {
        if !run.cluster().is_up(node) || run.cluster().is_paused(node) {
            continue;
        }
        run.request(node, &words)?;
        let outcomes = [Notification::Confirmed, Notification::Rejected, Notification::Busy]
            .map(|it| it(post));
        run.wait_for(deadline, |_, event| outcomes.contains(event).then_some(()))?;
        if run.model().clients.waiting_for(post).is_none() {
            return Ok(true);
        }
        words = format!("client {author} retry");
    }
    Ok(false)
}
