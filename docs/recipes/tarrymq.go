// tarrymq.go acknowledges the jobs of amqp091-go, and tells TarryMQ why a job has failed.

package main

import (
	"fmt"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// With the zero value of failOptions, a job is retried on the queue's schedule.
type failOptions struct {
	Permanent bool          // The job becomes a dead letter at once.
	Delay     time.Duration // The next attempt comes after this time.
}

// ackJob takes the place of Delivery.Ack, which can acknowledge another job after a recovery of the connection.
func ackJob(delivery amqp.Delivery) error {
	if sent, err := reportJob(delivery, amqp.Table{"x-retry-done": true}); sent {
		return err
	}
	return delivery.Ack(false)
}

// failJob takes the place of Delivery.Nack and Delivery.Reject, and records the error.
func failJob(delivery amqp.Delivery, cause error, options failOptions) error {
	text := fmt.Sprintf("%+v", cause)
	if len(text) > 30_000 { // Headers must fit into one frame.
		text = text[:15_000] + "\n...\n" + text[len(text)-15_000:]
	}
	headers := amqp.Table{"x-retry-error": strings.ToValidUTF8(text, "?")}
	if options.Permanent {
		headers["x-retry-permanent"] = true
	} else if options.Delay > 0 {
		headers["x-retry-delay"] = options.Delay.Milliseconds()
	}
	if sent, err := reportJob(delivery, headers); sent {
		return err
	}
	return delivery.Reject(!options.Permanent)
}

// reportJob does nothing and returns false if the delivery has no receipt, as in a queue that is not protected.
func reportJob(delivery amqp.Delivery, headers amqp.Table) (bool, error) {
	receipt, hasReceipt := delivery.Headers["x-tarry-receipt"].(string)
	channel, hasChannel := delivery.Acknowledger.(*amqp.Channel)
	if !hasReceipt || !hasChannel {
		return false, nil
	}
	return true, channel.Publish("amq.retry", receipt, false, false, amqp.Publishing{Headers: headers})
}
