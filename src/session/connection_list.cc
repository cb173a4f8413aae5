#include "tarrymq/session/connection_list.h"

#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <vector>

#include "session/connection_impl.h"
#include "session/rights_sweep.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {
namespace {

// Up to this many connections are closed or told of an alarm in one turn. More are a crowd.
constexpr size_t kFewConnections = 128;
constexpr size_t kChannelsPerLock = 2048;

// The indexes of ConnectionList follow. Its mutex guards them.
using FiguresList = std::vector<std::shared_ptr<const ConnectionFigures>>;

struct ListedConnection {
  std::shared_ptr<ConnectionFigures> figures;
  ConnectionHome* home = nullptr;
  size_t in_all = 0, in_user = 0, in_vhost = 0, in_name = 0;  // its places in the groups
  size_t in_departed_of_user = 0, in_departed_of_vhost = 0;
};

/// A set of connections that is quick to copy, because it has no gaps.
class ConnectionGroup {
 public:
  using Place = size_t ListedConnection::*;

  const FiguresList& figures() const { return figures_; }
  void add(ListedConnection& member, Place place) {
    member.*place = members_.size();
    members_.push_back(&member);
    figures_.push_back(member.figures);
  }
  void remove(const ListedConnection& member, Place place) {
    const size_t at = member.*place;
    members_.back()->*place = at;
    members_[at] = members_.back();
    members_.pop_back();
    figures_[at].swap(figures_.back());
    figures_.pop_back();
  }

 private:
  std::vector<ListedConnection*> members_;
  FiguresList figures_;
};

/// Groups connections by a text, such as the name of their user.
class ConnectionIndex {
 public:
  explicit ConnectionIndex(ConnectionGroup::Place place) : place_(place) {}

  const FiguresList& find(std::string_view key) const {
    static const FiguresList none;
    const auto found = groups_.find(key);
    return found == groups_.end() ? none : found->second.figures();
  }
  void add(const std::string& key, ListedConnection& member) { groups_[key].add(member, place_); }
  void remove(const std::string& key, const ListedConnection& member) {
    const auto found = groups_.find(key);
    found->second.remove(member, place_);
    if (found->second.figures().empty()) groups_.erase(found);
  }

 private:
  const ConnectionGroup::Place place_;
  std::map<std::string, ConnectionGroup, std::less<>> groups_;
};

/// Calls `visit` on the connection's shard, with null if it has closed. Call it on the shard of
/// `home`, the connection's first one.
template <class F>
void reach_connection(ConnectionHome& home, ConnectionId id, F visit) {
  home.reach({&home, id}, [visit = std::move(visit)](DeliverySink* sink) {
    visit(static_cast<ConnectionImpl*>(sink));
  });
}

/// Does the same from any thread.
template <class F>
void post_to_connection(ConnectionHome& home, ConnectionId id, F visit) {
  home.shard().post([&home, id, visit = std::move(visit)] { reach_connection(home, id, visit); });
}

}  // namespace

struct ConnectionList::State {
  std::mutex mutex;  // guards all other members
  std::unordered_map<ConnectionId, ListedConnection> entries;
  ConnectionGroup all;
  ConnectionIndex by_user{&ListedConnection::in_user}, by_vhost{&ListedConnection::in_vhost},
      by_name{&ListedConnection::in_name};
  ConnectionIndex departed_by_user{&ListedConnection::in_departed_of_user},
      departed_by_vhost{&ListedConnection::in_departed_of_vhost};
  std::vector<std::string> alarms;
  std::map<ConnectionId, ConnectionHome*> stopped;  // by an alarm, on these shards
  ConnectionTotals past;  // of connections that are gone
  std::unordered_set<uint64_t> reply_consumers;
  size_t closes_under_way = 0;
  std::vector<Task> after_closes;

  void end_close();
  void visit_all(std::unique_lock<std::mutex> lock, void (*visit)(ConnectionImpl&));
};

const char* connection_state_name(ConnectionState state) {
  switch (state) {
    case ConnectionState::running:
      return "running";
    case ConnectionState::blocked:
      return "blocked";
    case ConnectionState::closing:
      return "closing";
    case ConnectionState::closed:
      return "closed";
  }
  return "closed";
}

std::vector<std::shared_ptr<const ChannelFigures>> ConnectionFigures::channels() const {
  std::vector<std::shared_ptr<const ChannelFigures>> out;
  out.reserve(channel_count.load(std::memory_order_relaxed));
  while (true) {
    std::lock_guard lock(mutex_);
    auto next = out.empty() ? channels_.begin() : channels_.upper_bound(out.back()->number);
    for (size_t n = 0; n < kChannelsPerLock && next != channels_.end(); ++n, ++next)
      out.push_back(next->second);
    if (next == channels_.end()) return out;
  }
}

std::shared_ptr<const CloseOrder> ConnectionFigures::close_order() const {
  std::lock_guard lock(mutex_);
  return close_order_;
}

std::shared_ptr<const ChannelFigures> ConnectionFigures::channel(uint16_t number) const {
  std::lock_guard lock(mutex_);
  const auto found = channels_.find(number);
  return found == channels_.end() ? nullptr : found->second;
}

void ConnectionFigures::add_channel(std::shared_ptr<const ChannelFigures> channel) {
  std::lock_guard lock(mutex_);
  const uint16_t number = channel->number;
  const bool is_new = channels_.insert_or_assign(number, std::move(channel)).second;
  if (is_new && channels_of_user_ && !departed_) ++*channels_of_user_;
  ++channels_opened_;
  channel_count.store(static_cast<uint32_t>(channels_.size()), std::memory_order_relaxed);
}

void ConnectionFigures::remove_channel(uint16_t number) {
  std::lock_guard lock(mutex_);
  const auto it = channels_.find(number);
  if (it == channels_.end()) return;
  const ChannelFigures& c = *it->second;
  past_published_ += c.published.load(std::memory_order_relaxed);
  past_published_with_confirm_ += c.published_with_confirm.load(std::memory_order_relaxed);
  past_confirmed_ += c.confirmed.load(std::memory_order_relaxed);
  past_returned_ += c.returned.load(std::memory_order_relaxed);
  past_unroutable_ += c.unroutable.load(std::memory_order_relaxed);
  channels_.erase(it);
  if (channels_of_user_ && !departed_) --*channels_of_user_;
  channel_count.store(static_cast<uint32_t>(channels_.size()), std::memory_order_relaxed);
}

ConnectionList::ConnectionList() : state_(std::make_shared<State>()) {}
ConnectionList::~ConnectionList() = default;

FiguresList ConnectionList::all() const {
  std::lock_guard lock(state_->mutex);
  return state_->all.figures();
}

FiguresList ConnectionList::of_user(std::string_view user) const {
  std::lock_guard lock(state_->mutex);
  return state_->by_user.find(user);
}

FiguresList ConnectionList::of_vhost(std::string_view vhost) const {
  std::lock_guard lock(state_->mutex);
  return state_->by_vhost.find(vhost);
}

FiguresList ConnectionList::named(std::string_view name) const {
  std::lock_guard lock(state_->mutex);
  return state_->by_name.find(name);
}

std::shared_ptr<const ConnectionFigures> ConnectionList::find(ConnectionId id) const {
  std::lock_guard lock(state_->mutex);
  auto it = state_->entries.find(id);
  return it == state_->entries.end() ? nullptr : it->second.figures;
}

size_t ConnectionList::size() const {
  std::lock_guard lock(state_->mutex);
  return state_->entries.size();
}

size_t ConnectionList::count_of_user(std::string_view user) const {
  std::lock_guard lock(state_->mutex);
  return state_->by_user.find(user).size() - state_->departed_by_user.find(user).size();
}

size_t ConnectionList::count_of_vhost(std::string_view vhost) const {
  std::lock_guard lock(state_->mutex);
  return state_->by_vhost.find(vhost).size() - state_->departed_by_vhost.find(vhost).size();
}

size_t ConnectionList::channel_count_of_user(std::string_view user) const {
  std::lock_guard lock(state_->mutex);
  const FiguresList& connections = state_->by_user.find(user);
  return connections.empty() ? 0 : connections.front()->channels_of_user_->load();
}

void ConnectionList::add_up(ConnectionTotals& sum, const ConnectionFigures& figures) {
  std::lock_guard lock(figures.mutex_);
  sum.bytes_in += figures.bytes_in.load(std::memory_order_relaxed);
  sum.bytes_out += figures.bytes_out.load(std::memory_order_relaxed);
  sum.receives += figures.receives.load(std::memory_order_relaxed);
  sum.sends += figures.sends.load(std::memory_order_relaxed);
  figures.published_sizes.add_to(sum.published_sizes);
  sum.channels_opened += figures.channels_opened_;
  sum.channels_closed += figures.channels_opened_ - figures.channels_.size();
  sum.published += figures.past_published_;
  sum.published_with_confirm += figures.past_published_with_confirm_;
  sum.confirmed += figures.past_confirmed_;
  sum.returned += figures.past_returned_;
  sum.unroutable += figures.past_unroutable_;
  for (const auto& [number, channel] : figures.channels_) {
    sum.published += channel->published.load(std::memory_order_relaxed);
    sum.published_with_confirm += channel->published_with_confirm.load(std::memory_order_relaxed);
    sum.confirmed += channel->confirmed.load(std::memory_order_relaxed);
    sum.returned += channel->returned.load(std::memory_order_relaxed);
    sum.unroutable += channel->unroutable.load(std::memory_order_relaxed);
  }
}

/// A connection that leaves after the copy was taken is still counted once, by its own figures.
ConnectionTotals ConnectionList::totals() const {
  std::unique_lock lock(state_->mutex);
  ConnectionTotals sum = state_->past;
  const FiguresList connections = state_->all.figures();
  lock.unlock();
  for (const auto& figures : connections) add_up(sum, *figures);
  return sum;
}

// -- Closing

bool ConnectionList::close(ConnectionId id, uint16_t code, const std::string& text) {
  return close(id, std::make_shared<const CloseOrder>(CloseOrder{code, text}));
}

bool ConnectionList::close(ConnectionId id, const std::shared_ptr<const CloseOrder>& order) {
  std::unique_lock lock(state_->mutex);
  const auto found = state_->entries.find(id);
  if (found == state_->entries.end()) return false;
  const ListedConnection entry = found->second;
  const bool in_crowd = ++state_->closes_under_way > kFewConnections;
  lock.unlock();
  if (in_crowd) {
    std::lock_guard figures_lock(entry.figures->mutex_);
    entry.figures->close_order_ = order;
    entry.figures->close_ordered = true;
  }
  const auto carry_out = [state = state_, order](ConnectionImpl* connection) {
    if (!connection) return state->end_close();
    connection->close(order->code, order->text);
    connection->after_jobs([state] { state->end_close(); });
  };
  post_to_connection(*entry.home, id, [carry_out, in_crowd](ConnectionImpl* connection) {
    if (!connection || !in_crowd) return carry_out(connection);
    connection->shard().post_slice([carry_out, pin = connection->pin()] { carry_out(*pin); });
  });
  return true;
}

void ConnectionList::consumed_queues(
    ConnectionId id, uint16_t channel,
    std::function<void(std::vector<std::shared_ptr<QueueHandle>>)> done) const {
  ConnectionHome* home = home_of(id);
  if (home == nullptr) return done({});
  post_to_connection(*home, id, [channel, done = std::move(done)](ConnectionImpl* connection) {
    std::vector<std::shared_ptr<QueueHandle>> queues;
    if (const Channel* found = connection ? connection->channel(channel) : nullptr) {
      for (const auto& [tag, consumer] : found->consumers())
        queues.push_back(consumer->queue.handle);
    }
    done(std::move(queues));
  });
}

void ConnectionList::close_each(const FiguresList& connections, CloseOrder order) {
  const auto shared = std::make_shared<const CloseOrder>(std::move(order));
  for (const auto& figures : connections) close(figures->info.id, shared);
}

void ConnectionList::close_all(uint16_t code, const std::string& text) {
  close_each(all(), {code, text});
}

void ConnectionList::close_of_user(std::string_view user, uint16_t code, const std::string& text) {
  auto local = of_user(user);
  std::erase_if(local, [](const auto& one) { return one->info.by_token(); });
  close_each(local, {code, text});
}

void ConnectionList::close_of_vhost(std::string_view vhost, uint16_t code,
                                    const std::string& text) {
  close_each(of_vhost(vhost), {code, text});
}

bool ConnectionList::follow_rights(std::string_view user, std::string_view vhost) {
  const auto sweep = [state = state_](ConnectionImpl* connection) {
    if (!connection) return state->end_close();
    RightsSweep::start(*connection);
    connection->after_jobs([state] { state->end_close(); });
  };
  const auto in_slice = [sweep](ConnectionImpl* connection) {
    if (!connection) return sweep(nullptr);
    connection->shard().post_slice([sweep, pin = connection->pin()] { sweep(*pin); });
  };
  bool any = false;
  std::lock_guard lock(state_->mutex);
  for (const auto& figures : state_->by_user.find(user)) {
    const ConnectionInfo& info = figures->info;
    if (info.by_token() || info.vhost != vhost) continue;
    any = true;
    ++state_->closes_under_way;
    post_to_connection(*state_->entries.at(info.id).home, info.id, in_slice);
  }
  return any;
}

void ConnectionList::State::end_close() {
  std::unique_lock lock(mutex);
  if (--closes_under_way > 0) return;
  std::vector<Task> waiting = std::exchange(after_closes, {});
  lock.unlock();
  for (Task& then : waiting) then();
}

void ConnectionList::when_closes_are_done(Task then) {
  std::unique_lock lock(state_->mutex);
  if (state_->closes_under_way > 0) return state_->after_closes.push_back(std::move(then));
  lock.unlock();
  then();
}

// -- Alarms

std::vector<std::string> ConnectionList::alarms() const {
  std::lock_guard lock(state_->mutex);
  return state_->alarms;
}

void ConnectionList::set_blocked(bool blocked, const std::string& reason) {
  std::unique_lock lock(state_->mutex);
  std::vector<std::string>& reasons = state_->alarms;
  const bool before = !reasons.empty();
  std::erase(reasons, reason);
  if (blocked) reasons.push_back(reason);
  if (before == !reasons.empty()) return;
  if (state_->entries.size() <= kFewConnections) {
    // The mutex is held, so that a connection hears of changes in their order.
    const auto tell = [blocked, reason](ConnectionImpl* connection) {
      if (connection) connection->set_blocked(blocked, reason);
    };
    for (const auto& [id, entry] : state_->entries) post_to_connection(*entry.home, id, tell);
    return;
  }
  for (const auto& [id, entry] : state_->entries) entry.figures->alarms_changed = true;
  // Each connection reads the alarms when its turn comes, so these visits need no order.
  state_->visit_all(std::move(lock), [](ConnectionImpl& one) { one.read_alarms(); });
}

void ConnectionList::review_deadlines() {
  state_->visit_all(std::unique_lock(state_->mutex), Deadlines::review);
}

void ConnectionList::State::visit_all(std::unique_lock<std::mutex> lock,
                                      void (*visit)(ConnectionImpl&)) {
  std::map<ConnectionHome*, std::vector<ConnectionId>> crowds;
  for (const auto& [id, entry] : entries) crowds[entry.home].push_back(id);
  lock.unlock();
  for (auto& crowd : crowds) {
    ConnectionHome* home = crowd.first;
    home->shard().post([home, visit, ids = std::move(crowd.second)]() mutable {
      constexpr int64_t kVisitSteps = 12;
      repeat_in_slices(home->shard(), kVisitSteps, [home, visit, left = std::move(ids)]() mutable {
        reach_connection(*home, left.back(), [visit](ConnectionImpl* connection) {
          if (connection) visit(*connection);
        });
        left.pop_back();
        return !left.empty();
      });
    });
  }
}

bool ConnectionList::close_a_stopped_publisher() {
  std::lock_guard lock(state_->mutex);
  if (state_->stopped.empty()) return false;
  const auto newest = state_->stopped.rbegin();
  newest->second->shard().post([id = newest->first, home = newest->second] {
    if (auto* connection = ConnectionImpl::find(*home, id)) connection->blocked().give_up_place();
  });
  return true;
}

// -- For sessions

void ConnectionList::note_stopped(ConnectionId id, ConnectionHome* home) {
  std::lock_guard lock(state_->mutex);
  state_->stopped.erase(id);
  if (home) state_->stopped.emplace(id, home);
}

void ConnectionList::note_departed(ConnectionId id) {
  std::lock_guard lock(state_->mutex);
  ListedConnection& entry = state_->entries.at(id);
  ConnectionFigures& figures = *entry.figures;
  state_->departed_by_user.add(figures.info.user, entry);
  state_->departed_by_vhost.add(figures.info.vhost, entry);
  std::lock_guard figures_lock(figures.mutex_);
  figures.departed_ = true;
  *figures.channels_of_user_ -= figures.channels_.size();
}

void ConnectionList::add(std::shared_ptr<ConnectionFigures> figures, ConnectionHome& home) {
  std::lock_guard lock(state_->mutex);
  const ConnectionInfo& info = figures->info;
  const auto [place, is_new] = state_->entries.try_emplace(info.id);
  if (!is_new) return;
  const FiguresList& siblings = state_->by_user.find(info.user);
  {
    std::lock_guard figures_lock(figures->mutex_);
    figures->channels_of_user_ = siblings.empty() ? std::make_shared<std::atomic<size_t>>(0)
                                                  : siblings.front()->channels_of_user_;
    *figures->channels_of_user_ += figures->channels_.size();
  }
  ListedConnection& entry = place->second;
  entry.figures = std::move(figures);
  entry.home = &home;
  state_->all.add(entry, &ListedConnection::in_all);
  state_->by_user.add(info.user, entry);
  state_->by_vhost.add(info.vhost, entry);
  state_->by_name.add(info.name, entry);
}

void ConnectionList::remove(ConnectionId id) {
  std::lock_guard lock(state_->mutex);
  const auto found = state_->entries.find(id);
  if (found == state_->entries.end()) return;
  const ListedConnection& entry = found->second;
  ConnectionFigures& figures = *entry.figures;
  add_up(state_->past, figures);
  {
    std::lock_guard figures_lock(figures.mutex_);
    if (figures.departed_) {
      state_->departed_by_user.remove(figures.info.user, entry);
      state_->departed_by_vhost.remove(figures.info.vhost, entry);
    } else {
      *figures.channels_of_user_ -= figures.channels_.size();
    }
    figures.channels_of_user_ = nullptr;
  }
  state_->all.remove(entry, &ListedConnection::in_all);
  state_->by_user.remove(figures.info.user, entry);
  state_->by_vhost.remove(figures.info.vhost, entry);
  state_->by_name.remove(figures.info.name, entry);
  state_->stopped.erase(id);
  state_->entries.erase(found);
}

ConnectionHome* ConnectionList::home_of(ConnectionId id) const {
  std::lock_guard lock(state_->mutex);
  auto it = state_->entries.find(id);
  return it == state_->entries.end() ? nullptr : it->second.home;
}

void ConnectionList::add_reply_consumer(uint64_t secret) {
  std::lock_guard lock(state_->mutex);
  state_->reply_consumers.insert(secret);
}

void ConnectionList::remove_reply_consumer(uint64_t secret) {
  std::lock_guard lock(state_->mutex);
  state_->reply_consumers.erase(secret);
}

bool ConnectionList::has_reply_consumer(uint64_t secret) const {
  std::lock_guard lock(state_->mutex);
  return state_->reply_consumers.contains(secret);
}

}  // namespace tarry
