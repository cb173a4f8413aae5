// In a development build, the registry checks that its caller holds the lock.
#include <gtest/gtest.h>

#include <shared_mutex>
#include <thread>

#include "broker/registry/registry.h"

namespace tarry {
namespace {

TEST(CheckedMutexDeathTest, OnlyTheHoldOfTheCallingThreadCounts) {
  testing::FLAGS_gtest_death_test_style = "threadsafe";
  CheckedMutex<true> mutex;
  mutex.check_exclusive();  // The start needs no lock.
  mutex.set_required(true);
  {
    const std::unique_lock lock(mutex);
    mutex.check_held();
    mutex.check_exclusive();
    EXPECT_DEATH(std::thread([&] { mutex.check_held(); }).join(), "broken invariant");
  }
  {
    const std::shared_lock lock(mutex);
    mutex.check_held();
    EXPECT_DEATH(mutex.check_exclusive(), "broken invariant");
  }
  EXPECT_DEATH(mutex.check_held(), "broken invariant");
}

#ifdef TARRY_CHECKED_LOCKS
class RegistryLockDeathTest : public testing::Test {
 protected:
  void SetUp() override {
    testing::FLAGS_gtest_death_test_style = "threadsafe";
    registry_.mutex.set_required(true);
  }

  Registry registry_;
  const std::shared_ptr<Vhost> vhost_ = registry_.add_vhost("/");
};

TEST_F(RegistryLockDeathTest, AReaderNeedsTheLock) {
  {
    const std::shared_lock lock(registry_.mutex);
    EXPECT_TRUE(registry_.find_vhost("/")->find_exchange("amq.topic"));
  }
  EXPECT_DEATH(registry_.find_vhost("/"), "broken invariant");
  EXPECT_DEATH(vhost_->find_queue("q"), "broken invariant");
  EXPECT_DEATH(EXPECT_TRUE(registry_.users->empty()), "broken invariant");
}

TEST_F(RegistryLockDeathTest, AWriterNeedsTheExclusiveLock) {
  {
    const Registry::Lock lock(registry_.mutex);
    EXPECT_TRUE(registry_.add_vhost("other")->take_exchange("amq.topic"));
  }
  const std::shared_lock lock(registry_.mutex, std::try_to_lock);
  EXPECT_EQ(registry_.vhosts->size(), 2u);
  EXPECT_DEATH(registry_.users.changed().clear(), "broken invariant");
  EXPECT_DEATH(vhost_->take_exchange("amq.topic"), "broken invariant");
}
#endif

}  // namespace
}  // namespace tarry
