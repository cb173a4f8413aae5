#pragma once

#include <deque>
#include <list>
#include <optional>
#include <set>

#include "tarrymq/cluster/link.h"
#include "unit/cluster/sim_time.h"

namespace tarry::cluster::sim {

/// The network between simulated machines. An address is the name of a machine.
class SimWires {
 public:
  class Port;
  explicit SimWires(Timeline& time) : time_(time) {}
  ~SimWires() {
    for (const auto& end : ends_) end->forget();
  }

  /// Nothing gets from the first machine to the second. Frames wait, as TCP repeats them.
  std::set<std::pair<std::string, std::string>> cuts;
  std::set<std::string> powered_off;
  /// A firewall in front of these machines refuses new connections.
  std::set<std::string> refusing;
  /// A link ends when one of these machines sends changes on it.
  std::set<std::string> garbling;
  /// Sees each control message that a machine sends, and may change it.
  std::function<void(const std::string& machine, std::string& message)> on_control;
  /// The links of such a machine handle nothing, because their threads wait for the disk.
  std::function<bool(const std::string& machine)> is_stuck;

  void cut(const std::string& a, const std::string& b) { cuts.insert({{a, b}, {b, a}}); }
  /// Resets all links of a machine, as a firewall that has lost its table does.
  void reset_links_of(const std::string& machine) {
    for (const auto& end : ends_) {
      if (end->machine == machine || end->peer_machine == machine)
        end->finish({LinkEnd::Cause::closed_by_peer, "reset"});
    }
  }

 private:
  /// A frame, or without `kind` the end of the stream.
  struct Packet {
    std::optional<FrameKind> kind;
    std::string bytes;
  };

  struct End final : Link, std::enable_shared_from_this<End> {
    End(SimWires& owner, std::string own, std::string other, std::shared_ptr<Life> process,
        std::shared_ptr<LinkReceiver> user)
        : wires(owner),
          machine(std::move(own)),
          peer_machine(std::move(other)),
          life(std::move(process)),
          receiver(std::move(user)),
          heard_ms(owner.time_.now_ms()) {}

    void send_changes(std::span<const ByteSpan> pieces) override {
      if (wires.garbling.contains(machine)) return close();
      std::string bytes;
      for (ByteSpan piece : pieces) bytes += as_text(piece);
      send({FrameKind::changes, bytes});
    }
    void send_control(ByteSpan message) override {
      std::string text(as_text(message));
      wires.on_control(machine, text);
      send({FrameKind::control, std::move(text)});
    }
    size_t queued_bytes() const override { return 0; }
    void close() override {
      send({});
      finish({LinkEnd::Cause::closed_here, "closed"});
    }
    int64_t silent_ms() const override {
      return inbox.empty() ? wires.time_.now_ms() - heard_ms : 0;
    }

    void send(Packet packet) {
      if (ended) return;
      on_the_wire.push_back(std::move(packet));
      if (on_the_wire.size() == 1) transmit_after(wires.time_.between(0, 1));
    }
    void transmit_after(int64_t delay_ms) {
      wires.time_.after(delay_ms, [self = shared_from_this()] {
        if (!self->peer || !self->peer->life->alive()) return;
        if (!self->wires.connects(self->machine, self->peer_machine))
          return self->transmit_after(50);
        for (Packet& packet : std::exchange(self->on_the_wire, {}))
          self->peer->inbox.push_back(std::move(packet));
        self->peer->heard_ms = self->wires.time_.now_ms();
        self->peer->run_after(0);
      });
    }
    void finish(LinkEnd how) {
      if (!ended) ended = std::move(how);
      run_after(0);
    }
    /// Stands for the link's thread.
    void run_after(int64_t delay_ms) {
      life->after(delay_ms, [self = shared_from_this(), turn = ++turns] {
        if (turn == self->turns && self->receiver) self->run();
      });
    }
    void run() {
      if (wires.is_stuck(machine)) return run_after(20);
      for (; !ended && !inbox.empty(); inbox.pop_front()) {
        if (const Packet& packet = inbox.front(); packet.kind)
          receiver->on_frame(*packet.kind, as_bytes(packet.bytes));
        else
          ended = {LinkEnd::Cause::closed_by_peer, "closed by the peer"};
      }
      if (ended) return std::exchange(receiver, nullptr)->on_close(*ended);
      run_after(std::clamp<int64_t>(receiver->on_idle(), 1, 1000));
    }
    void forget() {
      receiver.reset();
      peer.reset();
    }

    SimWires& wires;
    const std::string machine, peer_machine;
    const std::shared_ptr<Life> life;
    std::shared_ptr<LinkReceiver> receiver;
    std::shared_ptr<End> peer;
    std::deque<Packet> on_the_wire, inbox;
    std::optional<LinkEnd> ended;
    int64_t heard_ms = 0;
    uint64_t turns = 0;
  };

  bool connects(const std::string& from, const std::string& to) const {
    return !cuts.contains({from, to}) && !powered_off.contains(from) && !powered_off.contains(to);
  }

  Timeline& time_;
  std::map<std::string, Port*> ports_;
  std::list<std::shared_ptr<End>> ends_;
};

/// The network of one process.
class SimWires::Port final : public Network {
 public:
  Port(SimWires& wires, std::string machine, std::shared_ptr<Life> life)
      : wires_(wires), machine_(std::move(machine)), life_(std::move(life)) {}
  /// The kernel closes the sockets of a process that has ended, unless the power is off.
  ~Port() override {
    wires_.ports_.erase(machine_);
    wires_.ends_.remove_if([this](const std::shared_ptr<End>& end) {
      if (end->life != life_) return false;
      if (wires_.powered_off.contains(machine_)) end->peer.reset();
      end->send({});
      end->receiver.reset();
      if (end->peer) end->peer->peer.reset();
      return true;
    });
  }

  void accept(Acceptor acceptor) override {
    acceptor_ = std::move(acceptor);
    wires_.ports_[machine_] = this;
  }
  void dial(const std::string& address, std::shared_ptr<LinkReceiver> receiver) override {
    life_->after(1, [this, address, receiver] {
      const auto found = wires_.ports_.find(address);
      const bool listens = found != wires_.ports_.end();
      if (!wires_.connects(machine_, address) || !wires_.connects(address, machine_) ||
          (listens && found->second->life_->paused())) {
        return life_->after(1500, [receiver] {
          receiver->on_close({LinkEnd::Cause::unreachable, "timed out"});
        });
      }
      if (!listens || wires_.refusing.contains(address))
        return receiver->on_close({LinkEnd::Cause::refused, "refused"});
      Port& other = *found->second;
      const auto near = std::make_shared<End>(wires_, machine_, address, life_, receiver);
      const auto far =
          std::make_shared<End>(wires_, address, machine_, other.life_, other.acceptor_());
      near->peer = far;
      far->peer = near;
      wires_.ends_.insert(wires_.ends_.end(), {near, far});
      far->receiver->on_open(far);
      receiver->on_open(near);
    });
  }

 private:
  SimWires& wires_;
  const std::string machine_;
  const std::shared_ptr<Life> life_;
  Acceptor acceptor_;
};

}  // namespace tarry::cluster::sim
