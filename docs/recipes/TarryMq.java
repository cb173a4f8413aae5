// TarryMq.java rejects a delivery of RabbitMQ's Java client, and records its error with the job.
package tarrymq;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.rabbitmq.client.AMQP;
import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Delivery;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

public final class TarryMq {
    static final String RECEIPT = "x-tarry-receipt";
    private static final int HEAD_BYTES = 4_000;
    private static final int TAIL_BYTES = 26_000;

    private TarryMq() {}

    /** The broker retries the job after the queue's usual delay. */
    public static void fail(Channel channel, Delivery delivery, Throwable error) throws IOException {
        reject(channel, delivery, error, Map.of());
    }

    /** The broker retries the job after this delay. */
    public static void fail(Channel channel, Delivery delivery, Throwable error, Duration delay) throws IOException {
        reject(channel, delivery, error, Map.of("x-retry-delay", Math.max(0, delay.toMillis())));
    }

    /** The job becomes a dead letter at once. */
    public static void giveUp(Channel channel, Delivery delivery, Throwable error) throws IOException {
        reject(channel, delivery, error, Map.of("x-retry-permanent", true));
    }

    private static void reject(Channel channel, Delivery delivery, Throwable error, Map<String, ?> options)
            throws IOException {
        var headers = delivery.getProperties().getHeaders();
        if (headers != null && headers.get(RECEIPT) != null) {
            report(channel, headers.get(RECEIPT).toString(), error, options);
        } else { // The queue is not protected.
            channel.basicReject(delivery.getEnvelope().getDeliveryTag(), !options.containsKey("x-retry-permanent"));
        }
    }

    static void report(Channel channel, String receipt, Throwable error, Map<String, ?> options) throws IOException {
        var headers = new HashMap<String, Object>(options);
        headers.put("x-retry-error", describe(error));
        var properties = new AMQP.BasicProperties.Builder().headers(headers).build();
        channel.basicPublish("amq.retry", receipt, properties, new byte[0]);
    }

    /** The text must fit into a frame, and the root cause is near its end. Both conversions repair broken text. */
    private static String describe(Throwable error) {
        var trace = new StringWriter();
        error.printStackTrace(new PrintWriter(trace));
        byte[] text = trace.toString().getBytes(UTF_8);
        if (text.length <= HEAD_BYTES + TAIL_BYTES) {
            return new String(text, UTF_8);
        }
        return new String(text, 0, HEAD_BYTES, UTF_8) + "\n...\n"
            + new String(text, text.length - TAIL_BYTES, TAIL_BYTES, UTF_8);
    }
}
