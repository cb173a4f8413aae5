// The end and the renewal of a connection's token.
#include "tarrymq/oauth/grant.h"
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

class Token : public SessionTest {
 protected:
  static constexpr int64_t kLifeMs = 3'600'000;

  void SetUp() override {
    access.vhost->add("q");
    access.guest = fresh_login();
    open_connection();
    open_channel(1);
  }
  Login fresh_login() const {
    return {.user = "guest",
            .token = std::make_shared<TokenGrant>(),
            .token_ends_ms = clock.system_now().floor_ms() + kLifeMs};
  }
  void ask_for_renewal() {
    say(0, method::ConnectionUpdateSecret{"token", ""});
    expect_nothing();
  }
  void grant_renewal() {
    on_shard([&] { std::exchange(access.renewal, nullptr)(fresh_login()); });
  }
  void expect_end_in(int64_t ms) {
    advance_ms(ms - 1);
    expect_nothing();
    advance_ms(2);
    expect_connection_close(320, "the token of user 'guest' has expired", 0);
  }
};

TEST_F(Token, A24_ItsEndClosesTheConnectionAndIsNoCrashOfTheConsumer) {
  consume();
  deliver(0, {"held"});
  take();
  expect_end_in(kLifeMs);
  EXPECT_EQ(queue().settled.at(0).outcome, Outcome::cut_off);
}

TEST_F(Token, A25_ARenewalReplacesTheEndAndTheKnownRoutes) {
  publish(1, "", "q", "before");
  advance_ms(kLifeMs - 1000);
  ask_for_renewal();
  publish(1, "", "q", "after");
  expect_nothing();
  const auto asked = access.vhost->routes_asked;
  grant_renewal();
  expect(0, method_id::connection_update_secret_ok);
  EXPECT_EQ(access.vhost->routes_asked, asked + 1);
  expect_end_in(kLifeMs);
}

TEST_F(Token, A25_ARenewalThatIsAnsweredAfterTheEndChangesNothing) {
  ask_for_renewal();
  expect_end_in(kLifeMs);
  grant_renewal();
  expect_nothing();
}

TEST_F(Token, A27_TheTimerMovesWithTheConnection) {
  move_away();
  expect_end_in(kLifeMs);
}

TEST_F(Token, A27_TheTimerNoticesAStepOfTheClockAndNoMessageLooksAtIt) {
  clock.step_system_ms(kLifeMs);
  publish(1, "", "q", "passes");
  expect_end_in(600'000);
}

}  // namespace
}  // namespace tarry::testing
