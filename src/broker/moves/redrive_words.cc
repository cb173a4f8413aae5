#include "tarrymq/broker/redrive_words.h"

#include <fmt/core.h>

#include <algorithm>

#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

/// A reason's first sentence says why it has ended, and all further ones begin alike.
constexpr std::string_view kRemarksBegin = ". This ";

std::string redrive_name(const RedriveInfo& info) {
  return (info.request.replay ? "Replay " : "Redrive ") + std::to_string(info.id);
}

std::string how_it_ended(const RedriveInfo& info) {
  const std::string why = info.reason.substr(0, info.reason.find(kRemarksBegin));
  return (info.state == "completed" ? " has ended" : " was " + info.state) +
         (why == info.state ? "" : ": " + why);
}

}  // namespace

std::string redrive_deed(const RedriveInfo& info) {
  const RedriveRequest& request = info.request;
  const bool restores = trash_of(request.filter) && request.target.empty();
  const char* verb = restores ? "restored" : "moved";
  return fmt::format("{} {}{} {} {}", request.replay ? "copied" : verb,
                     info.moved == info.matched ? "" : std::to_string(info.moved) + " of ",
                     info.matched, info.matched == 1 ? "message" : "messages",
                     redrive_way(info.queue, request));
}

std::optional<TrashKind> trash_of(const MessageFilter& filter) {
  if (!filter.ids.empty() && is_trash_id(QueueId{filter.ids.front().queue}))
    return trash_kind(QueueId{filter.ids.front().queue});
  if (std::ranges::count(filter.states, MessageState::dropped) > 0) return TrashKind::dropped;
  if (std::ranges::count(filter.states, MessageState::discarded) > 0) return TrashKind::discarded;
  return std::nullopt;
}

bool has_moved_all(const RedriveInfo& info) {
  return info.state == "completed" && info.moved == info.matched && info.failed == 0;
}

std::string redrive_way(const std::string& queue, const RedriveRequest& request) {
  const bool is_trash = trash_of(request.filter).has_value();
  if (is_trash && request.target.empty()) return "to queue '" + queue + "' from its trash";
  const char* kind = is_trash ? "the trash of queue" : "queue";
  const std::string from = fmt::format("from {} '{}' ", request.replay ? "stream" : kind, queue);
  if (request.replay && request.replay->exchange)
    return from + "to exchange '" + *request.replay->exchange + "'";
  if (!request.target.empty()) return from + "to queue '" + request.target + "'";
  return from + (request.filter.queue ? "back to queue '" + *request.filter.queue + "'"
                                      : "back to where they failed");
}

std::string redrive_remarks(const RedriveInfo& info) {
  const size_t end = info.reason.find(kRemarksBegin);
  return end == std::string::npos ? "" : info.reason.substr(end + 1);
}

std::string redrive_end(const RedriveInfo& info) {
  return redrive_name(info) + how_it_ended(info) + ".";
}

std::string redrive_summary(const RedriveInfo& info) {
  const std::string deed = redrive_deed(info) + " in vhost '" + info.vhost + "'.";
  if (info.state == "running") {
    return redrive_name(info) + " is running. " +
           (info.matched == 0 ? "It is finding its messages." : "It has " + deed);
  }
  const bool is_whole = has_moved_all(info) && info.matched > 0;
  return (is_whole ? redrive_name(info) + " has " : redrive_end(info) + " It has ") + deed +
         redrive_remarks(info);
}

std::string redrive_record(const RedriveInfo& info) {
  return redrive_deed(info) + "; " + in_lower_case(redrive_name(info)) +
         (has_moved_all(info) ? " is complete" : how_it_ended(info));
}

}  // namespace tarry
