#include <map>
#include <unordered_set>
#include <utility>

#include "session/channel.h"
#include "session/connection_impl.h"

namespace tarry {
namespace {

// A commit publishes about as much in one turn as one read from a socket would bring.
constexpr uint64_t kCommitSliceBytes = 256u << 10, kCommitBytesPerCopy = 64;

void announce_acks(const Transaction& tx) {
  std::map<QueueId, std::pair<QueueHandle*, CommitAcks>> by_queue;
  for (const Transaction::Settlement& one : tx.settlements) {
    if (!one.makes_room()) continue;
    QueueHandle& queue = *one.run.queue->handle;
    by_queue.try_emplace(queue.id, &queue, CommitAcks{})
        .first->second.second.runs.push_back(one.run.settle);
  }
  for (auto& [id, acks] : by_queue) acks.first->announce_acks(std::move(acks.second));
}

}  // namespace

void Channel::on(const method::ConfirmSelect& m) {
  if (tx_) {
    return connection_.fail(
        this, PeerError::precondition_failed("cannot switch from tx to confirm mode"));
  }
  if (!confirms_) confirms_ = std::make_unique<Confirms>();
  if (!unproven_ && connection_.settings().lead_check) unproven_ = std::make_unique<Unproven>();
  figures_->confirm.store(true, std::memory_order_relaxed);
  if (!m.no_wait) connection_.send(number, method::ConfirmSelectOk{});
}

void Channel::on(const method::TxSelect&) {
  if (confirms_) {
    return connection_.fail(
        this, PeerError::precondition_failed("cannot switch from confirm to tx mode"));
  }
  if (!tx_) tx_ = std::make_unique<Transaction>();
  figures_->transactional.store(true, std::memory_order_relaxed);
  connection_.send(number, method::TxSelectOk{});
}

Channel::Fate Channel::hold_publish(const HeldPublishes::Publish& message, bool is_cancel) {
  if (!is_cancel) tx_->has_messages = true;
  HeldPublishes& held = tx_->publishes;
  held.add(message);
  tx_->update_charge();
  progressed_ = true;
  const SessionSettings& settings = connection_.settings();
  const size_t bytes = held.newest_bytes();
  if (bytes < settings.large_message_bytes / 2 && !should_spill(bytes)) return Fate::held;
  // The bytes stay charged until they are written.
  held.spill(*settings.body_files,
             [this](BodyFile& file, std::string part) { spill(file, std::move(part), true); });
  return Fate::held;
}

void Channel::hold_settlement(Transaction::Settlement settlement) {
  progressed_ = true;
  if (deadlines_) deadlines_->stop_clocks(settlement.run);
  tx_->settled_deliveries += settlement.run.count();
  Transaction::Settlement* last = tx_->settlements.empty() ? nullptr : &tx_->settlements.back();
  if (last && !last->word && !settlement.word && last->outcome == settlement.outcome &&
      Unacked::join(last->run, settlement.run)) {
    return connection_.queues().release(*settlement.run.queue);
  }
  if (settlement.word) tx_->word_bytes += sizeof(OwnWord) + settlement.word->error.size();
  tx_->settlements.push_back(std::move(settlement));
  tx_->update_charge();
}

/// Refuses a transaction that holds much of what cannot go to the disk while memory is short.
void Channel::check_transaction_memory() {
  if (!tx_ || tx_->committing) return;
  const uint64_t budget = process_memory.unfinished.size();
  const uint64_t fixed = tx_->settlement_bytes() + tx_->publishes.handle_bytes();
  if (fixed > budget / 32 && unfinished_memory_exhausted()) refuse_for_memory();
}

/// Publishes first; once they are stored (durably, where that is owed) the settlements; once those
/// are durable, commit-ok. The other order could lose messages in a crash
/// (docs/internals/crash-safety.md, row "tx").
void Channel::on(const method::TxCommit&) {
  // A link asks in this way whether its settlements in the queue that it has declared are safe. It
  // needs no transaction, so they take effect at once and its input goes on.
  if (!tx_ && connection_.login().of_link) {
    const auto stored = [this, mark = connection_.lead_mark()](Channel* channel,
                                                               const QueueReply&) {
      if (!channel) return;
      connection_.when_led_after(
          mark, while_open([this] { connection_.send(number, method::TxCommitOk{}); }));
    };
    const auto queue = connection_.vhost().find_queue(last_queue_);
    if (!queue) return stored(this, {});
    connection_.queues().flush();
    return queue->sync(connection_.requester(), connection_.expect_reply(*this, false, stored));
  }
  if (!tx_)
    return connection_.fail(this, PeerError::precondition_failed("channel is not transactional"));
  // The publishes may need the room that the settlements make (retry-spec 53).
  for (const Transaction::Settlement& one : tx_->settlements) {
    if (one.makes_room()) free_room(one.run);
  }
  if (tx_->has_messages) announce_acks(*tx_);
  tx_->committing = true;
  tx_->has_messages = false;
  tx_->mark = connection_.lead_mark();
  tx_->refused = 0;
  tx_->stores_left = 0;
  tx_->syncs_left = 0;
  connection_.begin_wait();
  tx_->publishing = true;
  connection_.set_committer(this);
  commit_slice();
  // The rest at the turn's end, or when the last queue has answered.
  connection_.touch(*this);
}

void Channel::commit_slice() {
  HeldPublishes& held = tx_->publishes;
  for (uint64_t bytes = 0; bytes < kCommitSliceBytes && !connection_.has_jobs();) {
    const auto next = held.take();
    tx_->update_charge();
    if (!next && held.count() == 0) {
      tx_->publishing = false;
      return connection_.set_committer(nullptr);
    }
    if (!next) return read_held_piece(1);
    auto view = PropertiesView::parse(next->header);
    TARRY_INVARIANT(view.has_value());  // it was when it was published
    PublishRequest request;
    request.route = next->route;
    request.header = next->header;
    request.body = next->body;
    const uint64_t stores_before = tx_->stores_left;
    publish(request, next->mandatory && !connection_.ending(), *view);
    if (closing_ || waits_for_writes_) return;  // it closes if the exchange is gone, for example
    bytes += (kCommitBytesPerCopy + next->header.size() + next->body.bytes().size()) *
             std::max<uint64_t>(tx_->stores_left - stores_before, 1);
  }
  tx_->resting = true;
  connection_.shard().post(while_open([this] { resume_commit(); }));
}

/// A failed read is repeated for a while, because giving up leaves the transaction half applied.
void Channel::read_held_piece(uint32_t attempt) {
  constexpr uint32_t kAttemptsMax = 100;
  constexpr int64_t kPauseMs = 100;
  tx_->resting = true;
  const auto take = [this, attempt](const BodyFile::Read& read) {
    if (read.failure.empty()) {
      tx_->publishes.load(read.bytes);
      return resume_commit();
    }
    if (read.damaged || attempt == kAttemptsMax) return refuse_unfinished(read.failure);
    tx_->read_again = std::make_unique<ConnectionTimer>(
        connection_, [this, attempt] { read_held_piece(attempt + 1); });
    tx_->read_again->schedule_in(kPauseMs);
  };
  tx_->publishes.read_more(connection_.shard(), while_open(take));
}

void Channel::resume_commit() {
  tx_->resting = false;
  connection_.touch(*this);
}

void ConnectionImpl::set_committer(Channel* c) {
  committer_ = c;
  c ? ++list_.commits : --list_.commits;
}

bool ConnectionImpl::may_commit_more() const {
  // Returned messages must not pile up for a client that does not read them.
  return !held_up_ && !has_jobs() && !waits_for_ids() &&
         (ending() || port_.outbound().appended() <= unread_from() + memory_.unread_bytes_max());
}

void Channel::continue_commit() {
  if (tx_ && tx_->publishing && !tx_->resting && !waits_for_writes_ &&
      connection_.may_commit_more()) {
    commit_slice();
    // A commit of several slices is never a light publisher.
    connection_.wait_if_held_up(tx_ && tx_->publishing ? PublishShare::kLightBytes : 0);
  }
  if (!tx_ || !tx_->committing || tx_->publishing || tx_->syncing || tx_->stores_left > 0) return;
  if (tx_->refused > 0) {
    return connection_.fail(
        this,
        PeerError::precondition_failed(
            "partial tx completion: " + std::to_string(tx_->refused) +
            " publishes were refused by their queues, so the acknowledgements were not applied"),
        method_id::tx_commit);
  }
  commit_settlements();
}

void Channel::commit_settlements() {
  struct Progress {
    std::vector<Transaction::Settlement> settlements;
    std::vector<std::shared_ptr<QueueHandle>> queues;
    std::unordered_set<const QueueHandle*> known;
    size_t settled = 0, asked = 0;
  };
  const auto work = std::make_shared<Progress>();
  work->settlements = tx_->take_settlements();
  tx_->syncing = true;
  tx_->syncs_left = 1;  // for the job itself
  connection_.start_job([this, work](Slice& slice) {
    constexpr uint32_t kMessagesPerStep = 4;
    for (; work->settled < work->settlements.size(); ++work->settled) {
      if (!slice.has_room()) return false;
      const Transaction::Settlement& s = work->settlements[work->settled];
      tx_->room_is_free = s.makes_room();
      s.word ? void(send_word(s.run, *s.word)) : give_back(s.run, s.outcome);
      tx_->room_is_free = false;
      const auto& queue = s.run.queue->handle;
      if (work->known.insert(queue.get()).second) work->queues.push_back(queue);
      connection_.queues().release(*s.run.queue);
      slice.spend(Slice::kStepsOfCommand +
                  (s.outcome == Outcome::ack ? 0 : s.run.count() / kMessagesPerStep));
    }
    connection_.queues().flush();
    for (; work->asked < work->queues.size(); ++work->asked, slice.spend(Slice::kStepsOfCommand)) {
      if (!slice.has_room()) return false;
      ++tx_->syncs_left;
      // A queue that is gone has nothing left to be durable, so an error counts too.
      const uint64_t token =
          connection_.expect_reply(*this, false, [](Channel* channel, const QueueReply&) {
            if (channel) channel->note_synced();
          });
      work->queues[work->asked]->sync(connection_.requester(), token);
    }
    if (!connection_.open_channel(number, serial)) return true;
    connection_.touch(*this);  // A queue may answer only when it has the credit that is free now.
    note_synced();
    return true;
  });
}

void Channel::note_synced() {
  if (--tx_->syncs_left == 0)
    connection_.when_led_after(tx_->mark, while_open([this] { commit_done(); }));
}

void Channel::commit_done() {
  noted_in_.clear();
  tx_->committing = false;
  tx_->syncing = false;
  connection_.send(number, method::TxCommitOk{});
  connection_.touch(*this);
  connection_.end_wait();
}

void Channel::on(const method::TxRollback&) {
  if (!tx_)
    return connection_.fail(this, PeerError::precondition_failed("channel is not transactional"));
  tx_->has_messages = false;
  (void)std::exchange(tx_->publishes, {});  // an assignment would keep the buffers
  connection_.start_job([this, left = tx_->take_settlements()](Slice& slice) mutable {
    for (; !left.empty() && slice.has_room();
         left.pop_back(), slice.spend(Slice::kStepsOfCommand)) {
      // No clock has watched these deliveries while they were settled.
      const UnackedRun& run = left.back().run;
      connection_.watch_timeouts(*this, run);
      watch_deadlines(run);
      unacked_.put_back(run);
    }
    connection_.touch(*this);
    return left.empty();
  });
  send_after_jobs(method::TxRollbackOk{});
}

}  // namespace tarry
