#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/amqp/only_queue.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/convoy.h"

namespace tarry {
namespace {

uint32_t as_count(uint64_t n) { return static_cast<uint32_t>(std::min<uint64_t>(n, UINT32_MAX)); }

/// Tables in parsed methods were checked, so they decode.
FieldTable arguments_of(ByteSpan table) {
  auto decoded = FieldTable::decode(table);
  return decoded ? std::move(*decoded) : FieldTable{};
}

template <class Method>
BindingSpec exchange_binding(const Method& m) {
  return {std::string(m.source), std::string(m.destination), std::string(m.routing_key), false,
          arguments_of(m.arguments)};
}

/// If the method has neither a queue's name nor a key, the key is the name of `queue`.
template <class Method>
BindingSpec queue_binding(const Method& m, const std::string& queue) {
  const bool unnamed = m.queue.empty() && m.routing_key.empty();
  return {std::string(m.exchange), queue, unnamed ? queue : std::string(m.routing_key), true,
          arguments_of(m.arguments)};
}

/// The vhost removes line ends too, but the names of direct reply-to are recognised here.
std::string queue_name_meant(VhostPort& vhost, std::string_view name) {
  return has_line_end(name) && !vhost.find_queue(name) ? without_line_ends(name)
                                                       : std::string(name);
}

}  // namespace

/// What becomes of an answer of the vhost: `then(channel, change, value)`, or the error on the
/// channel. Until it comes, which is when the change has taken effect, no input is taken, so that
/// the order on each channel holds. The answer may come after the channel or the connection is
/// gone.
template <class T, class F>
VhostAnswer<T> Channel::answer(bool lasting, F then) {
  connection_.queues().flush();
  connection_.begin_wait();
  return [pin = connection_.pin(), channel = number, serial_then = serial,
          method = connection_.method(),
          mark = lasting ? std::optional(connection_.lead_mark()) : std::nullopt,
          then = std::move(then)](Result<T, PeerError> result, Stored stored) mutable {
    ConnectionImpl* connection = *pin;
    if (!connection) return;
    if (Channel* c = connection->open_channel(channel, serial_then)) {
      if (!result) {
        connection->fail(c, result.error(), method);
      } else if constexpr (std::is_void_v<T>) {
        then(*c, connection->owed().number_change(stored, mark));
      } else {
        then(*c, connection->owed().number_change(stored, mark), *result);
      }
    }
    connection->note_vhost_answer(connection->open_channel(channel, serial_then));
    connection->end_wait();
  };
}

template <class Ok>
VhostAnswer<void> Channel::plain_answer(bool no_wait, bool lasting) {
  return answer<void>(lasting,
                      [no_wait](Channel& c, uint64_t change) { c.reply(change, no_wait, Ok{}); });
}

template <class Ok>
void Channel::reply(uint64_t change, bool no_wait, const Ok& ok) {
  if (no_wait) return owe_silently(change);
  if (change == 0 && owed_.empty()) return connection_.send(number, ok);
  owed_.add(change, number, ok);
  connection_.owed().note_added(owed_);
}

bool Channel::resolve_queue(std::string_view name, std::string& out) {
  // A blank line from a file of names must not delete or purge the last declared queue.
  if (!name.empty()) {
    out = queue_name_meant(connection_.vhost(), name);
    return true;
  }
  if (last_queue_.empty()) {
    connection_.fail(this, PeerError::not_found("no previously declared queue"));
    return false;
  }
  out = last_queue_;
  return true;
}

void Channel::on(const method::ExchangeDeclare& m) {
  ExchangeDeclare declare;
  declare.name = m.exchange;
  declare.type = m.type;
  declare.passive = m.passive;
  declare.durable = m.durable;
  declare.auto_delete = m.auto_delete;
  declare.internal = m.internal;
  declare.arguments = arguments_of(m.arguments);
  connection_.vhost().declare_exchange(
      connection_.actor(), std::move(declare),
      plain_answer<method::ExchangeDeclareOk>(m.no_wait, m.durable && !m.passive));
}

void Channel::on(const method::ExchangeDelete& m) {
  connection_.vhost().delete_exchange(connection_.actor(), std::string(m.exchange), m.if_unused,
                                      plain_answer<method::ExchangeDeleteOk>(m.no_wait));
}

void Channel::on(const method::ExchangeBind& m) {
  connection_.vhost().bind(connection_.actor(), exchange_binding(m),
                           plain_answer<method::ExchangeBindOk>(m.no_wait));
}

void Channel::on(const method::ExchangeUnbind& m) {
  connection_.vhost().unbind(connection_.actor(), exchange_binding(m),
                             plain_answer<method::ExchangeUnbindOk>(m.no_wait));
}

void Channel::on(const method::QueueDeclare& m) {
  // A link's owner chooses the arguments of its other declarations, but not of a passive one.
  if (connection_.login().of_link && m.passive && find_field(m.arguments, kOnlyQueueArgument)) {
    only_queue_ = m.queue;
    imports_ = find_field(m.arguments, kImportsArgument).has_value();
    return reply(0, m.no_wait, method::QueueDeclareOk{m.queue, 0, 0});
  }
  if (m.passive && find_field(m.arguments, kConvoyKey)) {
    convoy_ = new_convoy();
    return reply(0, m.no_wait, method::QueueDeclareOk{m.queue, 0, 0});
  }
  QueueDeclare declare;
  declare.name = queue_name_meant(connection_.vhost(), m.queue);
  if (is_reply_name(declare.name) || is_reply_address(declare.name)) {
    if (!connection_.reply_name_known(declare.name)) {
      return connection_.fail(this,
                              PeerError::not_found("no queue '" + declare.name + "' in vhost '" +
                                                   connection_.vhost().name() + "'"));
    }
    return reply(0, m.no_wait, method::QueueDeclareOk{declare.name, 0, 1});
  }
  declare.passive = m.passive;
  declare.durable = m.durable;
  declare.exclusive = m.exclusive;
  declare.auto_delete = m.auto_delete;
  declare.arguments = arguments_of(m.arguments);
  connection_.vhost().declare_queue(
      connection_.actor(), std::move(declare),
      answer<QueueDeclared>(
          m.durable && !m.passive && !m.exclusive,
          [no_wait = m.no_wait](Channel& c, uint64_t change, const QueueDeclared& declared) {
            c.last_queue_ = declared.name;
            c.reply(change, no_wait,
                    method::QueueDeclareOk{declared.name, as_count(declared.message_count),
                                           as_count(declared.consumer_count)});
          }));
}

void Channel::on(const method::QueueDelete& m) {
  std::string name;
  if (!resolve_queue(m.queue, name)) return;
  if (!m.no_wait) connection_.begin_deletion(name);
  connection_.vhost().delete_queue(
      connection_.actor(), std::move(name), m.if_unused, m.if_empty,
      answer<uint64_t>(true, [no_wait = m.no_wait](Channel& c, uint64_t change, uint64_t count) {
        c.reply(change, no_wait, method::QueueDeleteOk{as_count(count)});
      }));
}

void Channel::on(const method::QueuePurge& m) {
  std::string name;
  if (!resolve_queue(m.queue, name)) return;
  connection_.vhost().purge_queue(
      connection_.actor(), std::move(name),
      answer<uint64_t>(true, [no_wait = m.no_wait](Channel& c, uint64_t change, uint64_t count) {
        c.reply(change, no_wait, method::QueuePurgeOk{as_count(count)});
      }));
}

void Channel::on(const method::QueueBind& m) {
  std::string name;
  if (!resolve_queue(m.queue, name)) return;
  const auto queue =
      connection_.settings().lead_check ? connection_.vhost().find_queue(name) : nullptr;
  connection_.vhost().bind(
      connection_.actor(), queue_binding(m, name),
      plain_answer<method::QueueBindOk>(m.no_wait, !queue || queue->identity.durable));
}

void Channel::on(const method::QueueUnbind& m) {
  std::string name;
  if (!resolve_queue(m.queue, name)) return;
  connection_.vhost().unbind(connection_.actor(), queue_binding(m, name),
                             plain_answer<method::QueueUnbindOk>(false));
}

}  // namespace tarry
