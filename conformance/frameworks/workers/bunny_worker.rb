# frozen_string_literal: true

# An ordinary Bunny worker with automatic recovery. After SIGTERM it finishes its jobs and closes its connection.
#
# The jobs run in Bunny's pool, whose threads Bunny kills when the connection is lost. With OWN_THREADS, each job has a
# thread that outlives the connection.
require "bunny"
require_relative "shop"
# printed[0]

# The default of 5 s between tries would only make the tests slower.
connection = Bunny.new(ENV.fetch("AMQP_URL"), network_recovery_interval: 0.5).start
channel = connection.create_channel(nil, ENV["OWN_THREADS"] ? 1 : 10)
channel.prefetch(10) # printed[1]

work = proc do |delivery_info, properties, job|
  Shop.handle(job, properties)
rescue StandardError => e
  warn e.message[0, 200].inspect
  channel.nack(delivery_info.delivery_tag, false, true) # printed[3]
else
  channel.ack(delivery_info.delivery_tag) # printed[2]
end

stopping = Queue.new
trap("TERM") { stopping << true }
jobs = ThreadGroup.new
consumer = channel.queue("orders", durable: true, arguments: Shop::ARGUMENTS).subscribe(manual_ack: true) do |*delivery|
  ENV["OWN_THREADS"] ? jobs.add(Thread.new(*delivery, &work)) : work.call(*delivery)
end
stopping.pop
consumer.cancel
channel.work_pool.join
jobs.list.each(&:join)
connection.close
