#include "broker/management/http_message.h"
#include "broker/management/managers.h"
#include "broker/moves/trashes.h"
#include "broker/policy/settings_wait.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "broker/wording.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/broker/management/imports.h"

namespace tarry {
namespace {

constexpr uint32_t kFormatOfImports = 18;

PeerError needs_finished_upgrade() {
  return bad_request("imports and moves need tarrymqctl cluster finish-upgrade");
}

/// Checks the messages of one request, gives them to their queues, and collects the answers.
class MessageImport : public std::enable_shared_from_this<MessageImport> {
 public:
  MessageImport(Core& core, Login login, const std::shared_ptr<Vhost>& vhost,
                std::vector<ImportedMessage> messages, Answer<std::vector<ImportResult>> answer)
      : core_(core),
        login_(std::move(login)),
        vhost_(vhost),
        face_(core, vhost),
        messages_(std::move(messages)),
        answer_(std::move(answer)) {
    login_.of_link = true;  // Like a link, an administrator may keep the user_id of a message.
  }

  void run(bool dry_run) {
    for (size_t i = 0; i < messages_.size(); ++i) {
      if (auto way = check(messages_[i])) {
        ways_[i] = std::move(*way);
      } else {
        results_[i].error = way.error().text;
      }
    }
    if (dry_run) return answer_(std::move(results_));
    core_.shards[0]->post([self = shared_from_this()] { self->send(); });
  }

 private:
  using Handle = std::shared_ptr<QueueHandle>;
  struct Way {
    Handle queue;
    uint32_t ttl_ms = kNoTtl;
    std::optional<uint8_t> priority;
    bool has_delivery_count = false, has_fault = false;
  };

  static bool is_of_trash(const ImportedMessage& message) {
    return message.state == MessageState::dropped || message.state == MessageState::discarded;
  }

  Result<Way, PeerError> check(ImportedMessage& message) {
    auto opened = queues_.find(message.queue);
    if (opened == queues_.end())
      opened = queues_.emplace(message.queue, face_.open_for_import(login_, message.queue)).first;
    if (!opened->second) return opened->second.error();
    const auto checked =
        check_http_message(core_.options, face_, login_,
                           {message.exchange, message.routing_key, message.header, message.body});
    if (!checked) return checked.error();
    const PropertiesView& view = checked->view;
    Way way{*opened->second, checked->ttl_ms, view.priority, view.has_delivery_count,
            view.has_fault};
    message.header =
        with_record(as_bytes(checked->stored_header), message.record, message.body.size());
    if (!is_of_trash(message)) return way;
    const TrashKind kind = message.state == MessageState::dropped ? TrashKind::dropped
                           : message.is_duplicate                 ? TrashKind::duplicate
                                                                  : TrashKind::discarded;
    if (const char* why = core_.trashes->why_closed(kind)) return bad_request(why);
    if (!core_.trashes->could_keep(message.header.size() + message.body.size()))
      return bad_request(kTrashIsFull);
    way.priority = kind == TrashKind::duplicate ? kDuplicatesLane : 0;
    way.ttl_ms = kNoTtl;
    return way;
  }

  Handle target_of(const ImportedMessage& message, const Handle& queue) const {
    if (!is_of_trash(message)) return queue;
    const bool is_dropped = message.state == MessageState::dropped;
    const std::shared_lock lock(core_.registry.mutex);
    return core_.open_by_id(
        *vhost_, trash_id(queue->id, is_dropped ? TrashKind::dropped : TrashKind::discarded));
  }

  void send() {
    std::vector<Handle> targets;
    for (size_t i = 0; i < messages_.size(); ++i) {
      const ImportedMessage& message = messages_[i];
      const Way& way = ways_[i];
      if (!way.queue) continue;
      targets.clear();
      if (Handle target = target_of(message, way.queue)) targets.push_back(std::move(target));
      const std::string route = make_route(message.exchange, message.routing_key);
      PublishRequest request;
      request.route = as_bytes(route);
      request.header = as_bytes(message.header);
      request.body = as_bytes(message.body);
      request.priority = way.priority;
      request.ttl_ms = way.ttl_ms;
      request.has_delivery_count = way.has_delivery_count;
      request.has_fault = way.has_fault;
      request.errand = Errand::import;
      ++unanswered_;
      core_.desks[0]->publish(request, targets, [self = shared_from_this(), i](auto outcome) {
        self->note(i, outcome);
      });
    }
    count_down();
  }

  void note(size_t i, PublishOutcome outcome) {
    results_[i].is_known = outcome == PublishOutcome::needless;
    if (outcome == PublishOutcome::no_room) {
      results_[i].error = "the disk is full, or writes to it fail";
    } else if (outcome != PublishOutcome::stored && !results_[i].is_known) {
      results_[i].error =
          queue_named(messages_[i].queue, vhost_->name) + " is full, or has been deleted";
    }
    count_down();
  }

  void count_down() {
    if (--unanswered_ == 0) answer_(std::move(results_));
  }

  Core& core_;
  Login login_;
  const std::shared_ptr<Vhost> vhost_;
  VhostFace face_;
  std::vector<ImportedMessage> messages_;
  const Answer<std::vector<ImportResult>> answer_;
  std::map<std::string, Result<Handle, PeerError>> queues_;
  std::vector<Way> ways_{messages_.size()};
  std::vector<ImportResult> results_{messages_.size()};
  size_t unanswered_ = 1;  // send() counts as one.
};

/// Returns why a queue cannot take part in a move, or "".
std::string_view move_obstacle(const QueueIdentity& queue) {
  if (!queue.durable || queue.auto_delete) return "it is transient, exclusive or auto-delete";
  if (queue.type == QueueType::stream || queue.is_outbox()) return "it is a stream or an outbox";
  if (outbox_name(queue.name).size() > kNameBytesMax) return "its name is too long for an outbox";
  return {};
}

/// It needs the exclusive lock.
void add_outbox(Core& core, Vhost& vhost, std::string name, QueueId id, DefinitionBatch& batch) {
  auto entry = std::make_shared<QueueEntry>();
  entry->durable = true;
  QueueIdentity identity;
  identity.vhost = vhost.name;
  identity.name = std::move(name);
  entry->handle = core.create_queue(id, identity, core.registry.effective(identity, *entry));
  core.trashes->adopt(entry->handle);
  definition::put_queue(*entry, batch);
  vhost.add_queue(std::move(entry));
}

class ImportManager final : public ImportOperations {
 public:
  explicit ImportManager(Core& core) : core_(core) {}

  void import(const Login& login, const std::string& vhost_name,
              std::vector<ImportedMessage> messages, bool dry_run,
              Answer<std::vector<ImportResult>> answer) override {
    if (!core_.may_use_format(kFormatOfImports)) return answer(needs_finished_upgrade());
    std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(vhost_name);
    lock.unlock();
    if (!vhost) return answer(no_vhost(vhost_name));
    if (auto alarm = dry_run ? std::nullopt : publish_alarm(core_))
      return answer(std::move(*alarm));
    std::make_shared<MessageImport>(core_, login, vhost, std::move(messages),
                                    once_in_force(core_, std::move(answer)))
        ->run(dry_run);
  }

  std::vector<QueueMove> moves() override {
    const uint64_t now_ms = core_.clock.wall_now().floor_ms();
    return gather<QueueMove>(core_, [&](RegistryReader& reader, std::vector<QueueMove>& out) {
      const auto visit = [&](const QueueIndex::Item& queue) {
        const QueueFigures& figures = *queue.figures;
        const QueueFlow& flow = queue.entry->flow();
        const bool is_paused = now_ms < flow.pause_ends_ms();
        // The queue learns of its move only after the sync, and would forget an earlier cancel.
        const Moving moving =
            flow.move.moving == Moving::in && !figures.moves_in ? Moving::no : flow.move.moving;
        if (moving == Moving::no && !figures.has_job_ids && !is_paused) return;
        out.push_back({queue.identity->vhost, queue.identity->name, moving, figures.has_job_ids,
                       is_paused, figures.move_has_news, figures.handed_over});
      };
      reader.each_vhost({}, [&](const Vhost& vhost) {
        reader.each_queue(vhost, {.name = true, .figures = true}, visit);
      });
    });
  }

  void set_moving(std::string vhost, std::string queue, Moving moving,
                  Answer<void> answer) override {
    if (moving != Moving::no && !core_.may_use_format(kFormatOfImports))
      return answer(needs_finished_upgrade());
    after_what_was_sent(core_, [=, this, answer = once_in_force(core_, std::move(answer))] {
      change_move(vhost, queue, moving, answer);
    });
  }

 private:
  void change_move(const std::string& vhost_name, const std::string& name, Moving moving,
                   const Answer<void>& answer) {
    Registry::Lock lock(core_.registry.mutex);
    const auto refuse = [&](PeerError error) {
      lock.unlock();
      answer(std::move(error));
    };
    const auto vhost = core_.registry.find_vhost(vhost_name);
    const auto entry = vhost ? vhost->find_queue(name) : nullptr;
    if (!entry) return refuse(no_queue(name, vhost_name));
    if (const std::string_view obstacle = move_obstacle(entry->identity()); !obstacle.empty()) {
      return refuse(bad_request(queue_named(name, vhost_name) + " cannot move, because " +
                                std::string(obstacle)));
    }
    DefinitionBatch batch;
    if (const std::string outbox = outbox_name(name);
        moving == Moving::out && !vhost->find_queue(outbox)) {
      const auto id =
          vhost->reserved_queue_names.contains(outbox) ? std::nullopt : core_.next_queue_id(true);
      if (!id) return refuse(PeerError::soft(507, "the outbox cannot be made yet; try again"));
      add_outbox(core_, *vhost, outbox, *id, batch);
    }
    if (entry->flow().move.moving != moving) {
      entry->changed_flow().move = {moving, core_.clock.wall_now().floor_ms()};
      entry->handle->figures().move_has_news = moving == Moving::out;
    }
    definition::put_queue(*entry, batch);
    const QueueSettings settings = core_.registry.effective(entry->identity(), *entry);
    core_.commit(lock, std::move(batch), [queue = entry->handle, settings, answer] {
      queue->apply(settings);
      const auto wait = std::make_shared<SettingsWait>();
      wait->add(*queue);
      wait->then([answer] { answer({}); });
    });
  }

  Core& core_;
};

}  // namespace

std::shared_ptr<ImportOperations> make_import_manager(Core& core) {
  return std::make_shared<ImportManager>(core);
}

}  // namespace tarry
