#pragma once

// The indexes of ConnectionList. Its mutex guards them.

#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/session/connection_list.h"

namespace tarry {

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

}  // namespace tarry
